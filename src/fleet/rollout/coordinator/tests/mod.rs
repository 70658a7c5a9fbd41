//! The rules of the coordinator, case by case.
