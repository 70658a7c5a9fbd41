//! The spellings of a file's `permissions`.
//!
//! coreos-cloudinit reads all digits as octal. cloud-init does so only for a string, and takes a YAML integer as the mode
//! itself. So `420` is 0420 for the first, and 0644 for the second.

use oxetcd_base::yaml::scalar::parse_integer;

/// The permission bits, with setuid, setgid and the sticky bit.
const MODE_MAX: u32 = 0o7777;

/// Parses octal digits, with the decorations that cloud-init allows in a string.
pub(crate) fn parse_octal(text: &str) -> Option<u32> {
    /// The file type bits of a regular file, as stat(2) and git show them.
    const REGULAR: u32 = 0o100_000;

    let text = text.trim().to_ascii_lowercase().replace('_', "");
    let digits = text.trim_prefix("0o");
    let mode = u32::from_str_radix(digits, 8).ok()? & !REGULAR;
    (mode <= MODE_MAX).then_some(mode)
}

/// Returns the mode of a YAML integer, unless it makes more sense as octal digits, or none at all.
pub(crate) fn parse_number(text: &str) -> Option<u32> {
    let mode = u32::try_from(parse_integer(text, true)?).ok()?;
    let is_meant = match parse_octal(text) {
        Some(octal) => !is_sensible(octal) && find_decimal(text).is_some(),
        None => is_sensible(mode),
    };
    is_meant.then_some(mode)
}

/// Returns whether the group or other users have a right that the owner lacks.
pub(crate) fn exceeds_owner(mode: u32) -> bool {
    (mode >> 3 | mode) & !(mode >> 6) & 0o7 != 0
}

/// Returns whether the owner may read, the group has no more rights than the owner, and others have no more than the group.
fn is_sensible(mode: u32) -> bool {
    let [owner, group, others] = [6, 3, 0].map(|shift| mode >> shift & 0o7);
    mode <= MODE_MAX && owner & 0o4 != 0 && group & !owner == 0 && others & !group == 0
}

/// Returns the intended file mode if `text` looks like a mode that a YAML tool converted to
/// decimal, such as `420` for `0644`. Returns `None` if `text` is also a common mode in octal.
pub(crate) fn find_decimal(text: &str) -> Option<u32> {
    const USUAL: [u32; 17] = [
        0o400, 0o440, 0o444, 0o500, 0o550, 0o555, 0o600, 0o640, 0o644, 0o660, 0o664, 0o700, 0o750,
        0o755, 0o770, 0o775, 0o777,
    ];
    if text.starts_with(['0', '+']) {
        return None;
    }

    let decimal: u32 = text.parse().ok()?;
    let octal = u32::from_str_radix(text, 8);
    let is_usual = octal.is_ok_and(|mode| USUAL.contains(&mode));
    (USUAL.contains(&decimal) && !is_usual).then_some(decimal)
}
