//! Enumerates the outcomes of a function that makes nondeterministic choices.

/// A path through the tree of choices.
#[derive(Debug, Default)]
pub(super) struct ChoicePath {
    /// The index taken at each choice, and the number of alternatives there.
    path: Vec<(usize, usize)>,
    depth: usize,
}

impl ChoicePath {
    /// Picks one of `alternatives`, or `None` if there are none.
    pub(super) fn pick<'a, T>(&mut self, alternatives: &'a [T]) -> Option<&'a T> {
        if alternatives.len() < 2 {
            return alternatives.first();
        }
        if self.depth == self.path.len() {
            self.path.push((0, alternatives.len()));
        }
        self.depth += 1;
        alternatives.get(self.path[self.depth - 1].0)
    }

    /// Calls `function` once for each path, in depth-first order.
    pub(super) fn explore<T>(mut function: impl FnMut(&mut ChoicePath) -> T) -> impl Iterator<Item = T> {
        let mut next = Some(ChoicePath::default());
        std::iter::from_fn(move || {
            let mut choices = next.take()?;
            let outcome = function(&mut choices);
            while let Some((taken, count)) = choices.path.pop() {
                if taken + 1 < count {
                    choices.path.push((taken + 1, count));
                    next = Some(ChoicePath { path: choices.path, depth: 0 });
                    break;
                }
            }
            Some(outcome)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::ChoicePath;

    #[test]
    fn every_path_is_taken_once() {
        let paths = ChoicePath::explore(|choices| match choices.pick(&["a", "b", "c"]) {
            Some(&"b") => format!("b{}", choices.pick(&[1, 2]).expect("there are alternatives")),
            other => other.expect("there are alternatives").to_string(),
        });
        assert_eq!(paths.collect::<Vec<_>>(), ["a", "b1", "b2", "c"]);
    }
}
