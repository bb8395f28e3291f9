//! The messages that a kernel seals or opens together.

/// One message of a batch.
pub(crate) struct Message<'a> {
    /// The nonce's second part.
    pub(crate) suffix: [u8; 8],
    /// The tag, and after it the text.
    pub(crate) sealed: &'a mut [u8],
    /// `true` if the message was sealed or opened, `false` if it is shorter than a tag or not authentic.
    pub(crate) right: bool,
}

impl Message<'_> {
    /// Returns a placeholder for an array of messages.
    pub(crate) const fn none() -> Self {
        Self { suffix: [0; 8], sealed: &mut [], right: false }
    }
}
