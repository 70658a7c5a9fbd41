//! The points between disk operations at which unit tests inject a kill or a full disk.

use std::io;

#[cfg(test)]
type Injector = Box<dyn FnMut() -> io::Result<()>>;

#[cfg(test)]
thread_local! {
    /// The function that runs at each fault point of this thread.
    pub(crate) static INJECTOR: std::cell::RefCell<Option<Injector>> = const { std::cell::RefCell::new(None) };
}

/// Marks the start of a disk operation. Does nothing outside unit tests.
pub(crate) fn fault_point() -> io::Result<()> {
    #[cfg(test)]
    INJECTOR.with_borrow_mut(|injector| injector.as_mut().map_or(Ok(()), |inject| inject()))?;
    Ok(())
}
