//! Finds the expressions and match arms where a run-time switch for a mutant can be inserted.

use std::ops::Range;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Arm, BinOp, Expr};

/// An arm of a `match`.
pub(crate) struct MatchArmRange {
    whole: Range<usize>,
    /// The byte offset of the end of the match arm's pattern.
    pub(crate) pattern_end: usize,
    /// The byte range of the match arm's guard, without `if`.
    pub(crate) guard: Option<Range<usize>>,
}

/// The byte ranges in a source file where a run-time switch for a mutant can be inserted.
#[derive(Default)]
pub(crate) struct MutantSites {
    /// Expressions that can be replaced regardless of their context.
    expressions: Vec<Range<usize>>,
    arms: Vec<MatchArmRange>,
}

impl MutantSites {
    pub(crate) fn of(source: &str) -> syn::Result<Self> {
        let mut places = MutantSites::default();
        places.visit_file(&syn::parse_file(source)?);
        Ok(places)
    }

    /// The smallest expression around `range`.
    pub(crate) fn expression(&self, range: &Range<usize>) -> Option<Range<usize>> {
        let around =
            self.expressions.iter().filter(|place| place.start <= range.start && range.end <= place.end);
        around.min_by_key(|place| place.len()).cloned()
    }

    pub(crate) fn arm(&self, range: &Range<usize>) -> Option<&MatchArmRange> {
        self.arms.iter().find(|arm| arm.whole.start == range.start)
    }

    /// Visits only the operands of a chain of binary operators. Replacing an operator can change the
    /// precedence, so the chain is replaced as a whole.
    fn visit_operands(&mut self, expression: &Expr) {
        match expression {
            Expr::Binary(binary) => {
                self.visit_operands(&binary.left);
                self.visit_operands(&binary.right);
            }
            other => self.visit_expr(other),
        }
    }
}

impl Visit<'_> for MutantSites {
    fn visit_expr(&mut self, expression: &Expr) {
        match expression {
            // The bindings of a `let` chain must stay in scope, so only its parts can be replaced.
            Expr::Binary(binary) if has_let(expression) => {
                self.visit_expr(&binary.left);
                self.visit_expr(&binary.right);
            }
            Expr::Binary(_) => {
                self.expressions.push(expression.span().byte_range());
                self.visit_operands(expression);
            }
            Expr::Unary(_) | Expr::Struct(_) => {
                self.expressions.push(expression.span().byte_range());
                visit::visit_expr(self, expression);
            }
            _ => visit::visit_expr(self, expression),
        }
    }

    fn visit_arm(&mut self, arm: &Arm) {
        self.arms.push(MatchArmRange {
            whole: arm.span().byte_range(),
            pattern_end: arm.pat.span().byte_range().end,
            guard: arm.guard.as_ref().map(|(_, guard)| guard.span().byte_range()),
        });
        visit::visit_arm(self, arm);
    }
}

/// Whether `expression` is a `let` chain.
fn has_let(expression: &Expr) -> bool {
    match expression {
        Expr::Let(_) => true,
        Expr::Binary(binary) => {
            matches!(binary.op, BinOp::And(_)) && (has_let(&binary.left) || has_let(&binary.right))
        }
        _ => false,
    }
}

/// The offset in bytes of a line and a column, both counted from one, the column in characters.
pub(crate) fn offset(source: &str, line: usize, column: usize) -> usize {
    let start: usize = source.split_inclusive('\n').take(line - 1).map(str::len).sum();
    start + source[start..].chars().take(column - 1).map(char::len_utf8).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::{MutantSites, offset};

    /// The expression that is replaced when the first occurrence of `what` is mutated.
    fn around<'a>(source: &'a str, what: &str) -> Option<&'a str> {
        let start = source.find(what).expect("the test source contains the substring");
        let place =
            MutantSites::of(source).expect("the test source parses").expression(&(start..start + what.len()));
        place.map(|place| &source[place])
    }

    #[test]
    fn an_operator_chain_is_replaced_as_a_whole() {
        let source = "fn f() -> bool { a && (b < c + 1) || !d }";
        assert_eq!(around(source, "&&"), Some("a && (b < c + 1) || !d"));
        assert_eq!(around(source, "<"), Some("b < c + 1"));
        assert_eq!(around(source, "!"), Some("!d"));
    }

    #[test]
    fn a_condition_with_let_is_replaced_in_parts() {
        let source = "fn f() { if a == b && let Some(c) = d && c > 1 {} }";
        assert_eq!(around(source, "&&"), None);
        assert_eq!(around(source, "=="), Some("a == b"));
        assert_eq!(around(source, ">"), Some("c > 1"));
    }

    #[test]
    fn columns_are_characters() {
        assert_eq!(offset("a\nä+b\n", 2, 2), 4);
    }
}
