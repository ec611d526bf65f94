//! The axes of a chart.
//!
//! Axes are linear. For a logarithmic axis, pass the logarithms of the values and label the ticks accordingly.

/// The label, range and ticks of an axis. Points outside the range are clamped to it.
#[derive(Clone, Debug)]
pub struct Axis {
    /// The quantity and its unit.
    pub label: String,
    /// The lowest value.
    pub min: f64,
    /// The highest value.
    pub max: f64,
    /// The value and the label of each tick.
    pub ticks: Vec<(f64, String)>,
}

impl Axis {
    /// An axis from 0 to a round number of at least `max`, with ticks at round numbers.
    pub fn from_zero(label: &str, max: f64, tick_label: impl Fn(f64) -> String) -> Self {
        let max = max.max(1.0);
        let step_min = max / 5.0;
        let power = 10_f64.powf(step_min.log10().floor());
        let steps = [1.0, 2.0, 5.0, 10.0].map(|factor| factor * power);
        let step = steps.into_iter().find(|step| *step >= step_min).unwrap_or(max);
        let count = (max / step).ceil() as u32;
        let ticks = (0..=count).map(|index| f64::from(index) * step).map(|value| (value, tick_label(value)));
        Axis { label: label.to_owned(), min: 0.0, max: f64::from(count) * step, ticks: ticks.collect() }
    }

    /// A logarithmic axis that spans whole powers of ten and contains all `logarithms` (base 10).
    /// `tick_label` receives the exponent of each tick.
    pub fn decades(
        label: &str,
        logarithms: impl IntoIterator<Item = f64>,
        tick_label: impl Fn(i32) -> String,
    ) -> Self {
        let ranges = logarithms.into_iter().map(|value| (value, value));
        let (min, max) = ranges.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))).unwrap_or_default();
        let (min, max) = (min.floor(), max.ceil().max(min.floor() + 1.0));
        let ticks = (min as i32..=max as i32).map(|exponent| (f64::from(exponent), tick_label(exponent)));
        Axis { label: label.to_owned(), min, max, ticks: ticks.collect() }
    }

    /// The relative position of `value` on the axis, from 0 to 1.
    pub fn position(&self, value: f64) -> f64 {
        let length = self.max - self.min;
        if length > 0.0 { ((value - self.min) / length).clamp(0.0, 1.0) } else { 0.0 }
    }
}

#[cfg(test)]
mod tests {
    use super::Axis;

    #[test]
    fn linear_axis_ends_at_a_round_number() {
        for (value, max, ticks) in [(0.0, 1.0, 6), (10.0, 10.0, 6), (26_100.0, 30_000.0, 4), (99.0, 100.0, 6)]
        {
            let axis = Axis::from_zero("", value, |tick| tick.to_string());
            assert!((axis.max - max).abs() < 1e-9, "{value}: {}", axis.max);
            assert_eq!(axis.ticks.len(), ticks, "{value}");
        }
    }

    #[test]
    fn logarithmic_axis_spans_at_least_one_decade() {
        for (logarithms, range) in [(&[][..], (0.0, 1.0)), (&[2.0], (2.0, 3.0)), (&[3.2, -0.5], (-1.0, 4.0))]
        {
            let axis = Axis::decades("", logarithms.iter().copied(), |exponent| exponent.to_string());
            assert_eq!((axis.min, axis.max), range);
        }
    }
}
