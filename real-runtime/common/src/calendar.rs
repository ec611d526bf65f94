//! Formats Unix times as dates.

use broker_core::time::WallTime;
use jiff::Timestamp;

/// Formats `time` as in RFC 3339, in UTC and to the millisecond. Saturates at the end of the year 9999.
pub fn utc_string(time: WallTime) -> String {
    let timestamp = i64::try_from(time.as_millis()).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    format!("{:.3}", timestamp.unwrap_or(Timestamp::MAX))
}

#[cfg(test)]
mod tests {
    use super::{WallTime, utc_string};

    #[test]
    fn unix_time_is_formatted_to_the_millisecond() {
        let format = |ms| utc_string(WallTime::from_millis(ms));
        assert_eq!(format(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(format(951_868_799_999), "2000-02-29T23:59:59.999Z");
        assert_eq!(format(4_107_542_400_000), "2100-03-01T00:00:00.000Z");
        assert!(format(u64::MAX).starts_with("9999-12-"));
    }
}
