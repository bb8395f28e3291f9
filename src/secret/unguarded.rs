//! Stubs for platforms without guarded memory.

/// Memory for one key. Never constructed.
pub(super) enum KeyCell {}

/// Pages for a payload. Never constructed.
pub(super) enum Pages {}

impl KeyCell {
    pub(super) const fn take() -> Option<Self> {
        None
    }

    pub(super) const fn is_kept(&self) -> bool {
        match *self {}
    }

    pub(super) const fn get(&self) -> &[u8; super::KEY_LEN] {
        match *self {}
    }

    pub(super) const fn get_mut(&mut self) -> &mut [u8; super::KEY_LEN] {
        match *self {}
    }
}

impl Pages {
    pub(super) const fn map(_: usize, _: bool) -> Option<Self> {
        None
    }

    pub(super) const fn has_all(&self) -> bool {
        match *self {}
    }

    pub(super) const fn is_kept(&self) -> bool {
        match *self {}
    }

    pub(super) const fn get(&self) -> &[u8] {
        match *self {}
    }

    pub(super) const fn get_mut(&mut self) -> &mut [u8] {
        match *self {}
    }
}
