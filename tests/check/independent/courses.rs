//! Courses with waiting lists. Mistake: the idempotent `enroll` adds a student who already waits to the list again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{RpcError, ServiceError};

/// Courses with a limited number of seats.
#[traitwire::service(prefix = "courses", replicated)]
pub(crate) trait Courses {
    /// Offers a course with at least one seat, and returns its code.
    fn offer(&mut self, title: String, seats: u16) -> Result<String, CourseError>;

    /// Gives a student a seat, or else a place on the waiting list.
    #[rpc(idempotent)]
    fn enroll(&mut self, code: String, student: String) -> Result<Place, CourseError>;

    /// Removes a student from a course. A free seat goes to the first student on the waiting list.
    #[rpc(idempotent, frees_space)]
    fn leave(&mut self, code: String, student: String) -> Result<(), CourseError>;

    /// A course with its students.
    fn roster(&self, code: &str) -> Option<Course>;
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Course {
    title: String,
    seats: u16,
    seated: BTreeSet<String>,
    waiting: VecDeque<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Place {
    Seated,
    Waiting,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema, ServiceError)]
pub(crate) enum CourseError {
    /// There is no such course.
    #[rpc(code = "not_found", not_executed)]
    UnknownCourse,
    /// A course needs at least one seat.
    #[rpc(code = "invalid_argument", not_executed)]
    NoSeats,
    /// The call failed.
    #[rpc(transparent)]
    Call(RpcError),
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct State<const HAS_MISTAKE: bool> {
    offered: u64,
    courses: BTreeMap<String, Course>,
}

impl<const HAS_MISTAKE: bool> Courses for State<HAS_MISTAKE> {
    fn offer(&mut self, title: String, seats: u16) -> Result<String, CourseError> {
        if seats == 0 {
            return Err(CourseError::NoSeats);
        }
        self.offered += 1;
        let code = format!("C-{:04}", self.offered);
        self.courses.insert(code.clone(), Course { title, seats, ..Course::default() });
        Ok(code)
    }

    fn enroll(&mut self, code: String, student: String) -> Result<Place, CourseError> {
        let course = self.courses.get_mut(&code).ok_or(CourseError::UnknownCourse)?;
        if course.seated.contains(&student) || course.seated.len() < usize::from(course.seats) {
            course.seated.insert(student);
            return Ok(Place::Seated);
        }
        if HAS_MISTAKE || !course.waiting.contains(&student) {
            course.waiting.push_back(student);
        }
        Ok(Place::Waiting)
    }

    fn leave(&mut self, code: String, student: String) -> Result<(), CourseError> {
        let course = self.courses.get_mut(&code).ok_or(CourseError::UnknownCourse)?;
        course.waiting.retain(|other| *other != student);
        if course.seated.remove(&student) {
            course.seated.extend(course.waiting.pop_front());
        }
        Ok(())
    }

    fn roster(&self, code: &str) -> Option<Course> {
        self.courses.get(code).cloned()
    }
}
