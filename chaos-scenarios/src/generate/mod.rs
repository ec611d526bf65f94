//! The sources of scenarios: named [`families`], the random [`generator`] and a [`scenario_file`].
//! Any scenario can run with one of the [`seeded_bugs`].

pub mod families;
pub mod generator;
pub mod scenario_file;
pub mod seeded_bugs;
