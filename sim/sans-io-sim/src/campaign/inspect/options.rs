//! The environment variables that add failures or details to a report.

use crate::time::Instant;

/// The values of `SIM_STEP`, `SIM_AT`, `SIM_WHY` and `SIM_KEEP_GOING`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::campaign) struct InspectionOptions {
    pub(in crate::campaign) step: bool,
    pub(in crate::campaign) at: Option<Instant>,
    pub(in crate::campaign) why: bool,
    pub(in crate::campaign) keep_going: bool,
}

impl InspectionOptions {
    /// # Panics
    /// If a variable has an invalid value.
    pub(in crate::campaign) fn from_env() -> Self {
        let variable = |name: &str| Some(std::env::var_os(name)?.to_string_lossy().into_owned());
        InspectionOptions::parse(variable).unwrap_or_else(|error| panic!("{error}"))
    }

    fn parse(variable: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let switch = |name: &str| match variable(name).as_deref() {
            None | Some("" | "0") => Ok(false),
            Some("1") => Ok(true),
            Some(other) => Err(format!("{name} is {other:?}; set it to 1 or 0")),
        };
        let at = variable("SIM_AT").filter(|text| !text.is_empty()).map(|text| {
            parse_time(&text)
                .ok_or_else(|| format!("SIM_AT is {text:?}; set it to a time such as 1.25s or 300ms"))
        });
        let keep_going = switch("SIM_KEEP_GOING")?;
        Ok(InspectionOptions {
            step: switch("SIM_STEP")?,
            at: at.transpose()?,
            why: switch("SIM_WHY")?,
            keep_going,
        })
    }
}

/// Parses a time such as `1.25s` or `300ms`. A number without a unit is in seconds.
fn parse_time(text: &str) -> Option<Instant> {
    let units = [("ms", 1e6), ("us", 1e3), ("s", 1e9), ("", 1e9)];
    let (number, unit) = units.into_iter().find_map(|(name, unit)| Some((text.strip_suffix(name)?, unit)))?;
    let nanos = number.trim().parse::<f64>().ok()? * unit;
    (0.0..1e19).contains(&nanos).then(|| Instant::from_nanos(nanos.round() as u64))
}

#[cfg(test)]
mod tests {
    use super::{InspectionOptions, Instant};

    fn parse(name: &str, value: &str) -> Result<InspectionOptions, String> {
        InspectionOptions::parse(|wanted| (wanted == name).then(|| value.to_owned()))
    }

    #[test]
    fn a_time_may_have_a_unit() {
        for text in ["1.25s", "1.25 s", "1.25", "1250ms", "1250000us"] {
            assert_eq!(parse("SIM_AT", text).unwrap().at, Some(Instant::from_millis(1_250)), "{text}");
        }
    }

    #[test]
    fn an_invalid_value_names_the_variable_and_a_valid_value() {
        for text in ["soon", "-1s", "NaN", "1e30s", "s"] {
            let error = parse("SIM_AT", text).unwrap_err();
            assert_eq!(error, format!("SIM_AT is {text:?}; set it to a time such as 1.25s or 300ms"));
        }
        assert_eq!(parse("SIM_WHY", "yes").unwrap_err(), "SIM_WHY is \"yes\"; set it to 1 or 0");
        assert_eq!(parse("SIM_STEP", "0"), Ok(InspectionOptions::default()));
    }
}
