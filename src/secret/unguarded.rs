//! Stands in for guarded memory where there is none.

/// Memory for one key, which there never is.
pub(super) enum Slot {}

/// Pages for a payload, which there never are.
pub(super) enum Pages {}

impl Slot {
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
