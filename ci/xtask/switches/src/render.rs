//! Rewrites a source file so that it contains mutants or seeded bugs, each behind a run-time `if` (a switch).

use crate::ranges::MatchArmRange;
use std::iter::Peekable;
use std::ops::Range;
use std::path::Path;
use std::vec::IntoIter;
use std::{fs, io};

/// The source of a module that reads the number of the enabled mutant or seeded bug from the environment. It
/// is appended to the broker core's `lib.rs`.
const SWITCH: &str = r#"
mod change {
    use std::io::Write;
    use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};

    static CHOSEN: AtomicU32 = AtomicU32::new(u32::MAX);
    static IS_TRACING: AtomicBool = AtomicBool::new(false);
    static REACHED: [AtomicBool; 1 << 16] = [const { AtomicBool::new(false) }; 1 << 16];

    #[inline]
    pub(crate) fn on(number: u32) -> bool {
        let chosen = CHOSEN.load(Relaxed);
        if chosen == u32::MAX { choose_or_trace(number) } else { number == chosen }
    }

    #[cold]
    fn choose_or_trace(number: u32) -> bool {
        if !IS_TRACING.load(Relaxed) {
            let value = std::env::var("QUORATE_CHANGE");
            if value.as_deref() != Ok("trace") {
                CHOSEN.store(value.map_or(0, |number| number.parse().expect("a number")), Relaxed);
                return on(number);
            }
            IS_TRACING.store(true, Relaxed);
        }
        if !REACHED[number as usize].load(Relaxed) {
            REACHED[number as usize].store(true, Relaxed);
            writeln!(std::io::stderr(), "\nreached change {number}").expect("stderr is open");
        }
        false
    }
}
"#;

/// Appends the module [`SWITCH`], which selects a mutant or seeded bug at run time, to the broker core in
/// `tree`.
pub(crate) fn add_switch(tree: &Path) -> io::Result<()> {
    let root = tree.join("broker-core/src/lib.rs");
    fs::write(&root, format!("#![allow(warnings)]\n{}{SWITCH}", fs::read_to_string(&root)?))
}

/// The code to insert before and after a byte range of a source file, to add one mutant or seeded bug that
/// can be enabled at run time.
pub(crate) struct CodeInsertion {
    range: Range<usize>,
    before: String,
    after: &'static str,
}

impl CodeInsertion {
    /// Makes the function whose body begins at `start` return `value` when mutant or seeded bug `number` is
    /// enabled.
    pub(crate) fn return_early(number: usize, start: usize, value: &str) -> Self {
        let before =
            format!("/*<{number}*/if crate::change::on({number}) {{ return {value}; }}/*{number}>*/\n");
        CodeInsertion { range: start..start, before, after: "" }
    }

    /// Like [`CodeInsertion::return_early`], for a function that returns `impl Trait`, where `items` is the
    /// trait. The original and the mutated result are both boxed, so that they have the same type.
    pub(crate) fn return_other(number: usize, body: Range<usize>, value: &str, items: &str) -> Self {
        let boxed = format!("let items: Box<dyn {items} + '_> = Box::new");
        let before = format!(
            "/*<{number}*/if crate::change::on({number}) {{ {boxed}({value}); return items; }}/*{number}>*/\n{boxed}({{ "
        );
        CodeInsertion { range: body, before, after: " }); items" }
    }

    /// Disables a match arm when mutant `number` is enabled.
    pub(crate) fn skip_arm(number: usize, arm: &MatchArmRange) -> Self {
        let off = format!("/*<{number}*/!crate::change::on({number})/*{number}>*/");
        match &arm.guard {
            Some(guard) => CodeInsertion { range: guard.clone(), before: format!("{off} && ("), after: ")" },
            None => CodeInsertion {
                range: arm.pattern_end..arm.pattern_end,
                before: format!(" if {off}"),
                after: "",
            },
        }
    }

    /// When mutant `number` is enabled, evaluates the expression `around` with `replacement` substituted for
    /// the bytes in `range`.
    pub(crate) fn instead(
        number: usize,
        source: &str,
        around: Range<usize>,
        range: &Range<usize>,
        replacement: &str,
    ) -> Self {
        let (head, tail) = (&source[around.start..range.start], &source[range.end..around.end]);
        let before = format!(
            "(/*<{number}*/if crate::change::on({number}) {{ {head}{replacement}{tail} }}/*{number}>*/ else {{ "
        );
        CodeInsertion { range: around, before, after: " })" }
    }
}

/// Inserts the run-time switches for mutants or seeded bugs into `source`. At most one is enabled at a time,
/// so nested switches are inserted only into the branch with the original code.
pub(crate) fn render(source: &str, mut sites: Vec<CodeInsertion>) -> String {
    // Sort enclosing ranges before nested ranges, and empty ranges before others that start at the same
    // offset.
    sites.sort_by_key(|site| (site.range.start, !site.range.is_empty(), usize::MAX - site.range.end));
    let mut text = String::new();
    write(source, 0..source.len(), &mut sites.into_iter().peekable(), &mut text);
    text
}

fn write(
    source: &str,
    range: Range<usize>,
    sites: &mut Peekable<IntoIter<CodeInsertion>>,
    text: &mut String,
) {
    let mut at = range.start;
    while let Some(site) = sites.next_if(|site| site.range.end <= range.end) {
        text.push_str(&source[at..site.range.start]);
        text.push_str(&site.before);
        write(source, site.range.clone(), sites, text);
        text.push_str(site.after);
        at = site.range.end;
    }
    text.push_str(&source[at..range.end]);
}

/// The number of the mutant or seeded bug whose inserted code contains the byte at `offset` of `text`.
pub(crate) fn change_at(text: &str, offset: usize) -> Option<usize> {
    let (_, rest) = text[..offset].rsplit_once("/*<")?;
    let (number, inside) = rest.split_once("*/")?;
    let over = inside.contains(&format!("/*{number}>*/"));
    (!over).then(|| number.parse().ok()).flatten()
}

#[cfg(test)]
mod tests {
    use super::{CodeInsertion, change_at, render};

    #[test]
    fn switches_nest() {
        let source = "f(a + (b - c))";
        let sites = vec![
            CodeInsertion::instead(2, source, 7..12, &(9..10), "+"),
            CodeInsertion::instead(1, source, 2..13, &(4..5), "*"),
        ];
        let text = render(source, sites);
        let expected = "f((/*<1*/if crate::change::on(1) { a * (b - c) }/*1>*/ else { \
                        a + ((/*<2*/if crate::change::on(2) { b + c }/*2>*/ else { b - c })) }))";
        assert_eq!(text, expected);
        assert_eq!(change_at(&text, text.find("a *").expect("the first change")), Some(1));
        assert_eq!(change_at(&text, text.find("b + c").expect("the second change")), Some(2));
        assert_eq!(change_at(&text, text.len()), None);
    }
}
