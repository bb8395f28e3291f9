//! Errors of the TPM, sorted by what the caller can do about them.

use nodeseal::keyring::WayError;
use tss_esapi::constants::response_code::{Tss2ResponseCode as Code, Tss2ResponseCodeKind as Kind};
use tss_esapi::{Error, WrapperErrorKind};

const PASSWORD: &str = "the TPM's owner hierarchy has a password: remove it to create an anchor; \
    for everything else, a storage key at 0x81000001 is enough";

pub(crate) type Result<T, E = Fault> = core::result::Result<T, E>;

/// An internal error: either a raw TPM error or one that is ready for the caller.
pub(crate) enum Fault {
    Way(WayError),
    Tpm(Error),
}

impl Fault {
    pub(crate) const ODD_ANSWER: Self =
        Self::Tpm(Error::WrapperError(WrapperErrorKind::WrongValueFromTpm));

    pub(crate) fn refused(why: &str) -> Self {
        Self::Way(WayError::Refused(why.to_owned()))
    }
}

impl From<WayError> for Fault {
    fn from(error: WayError) -> Self {
        Self::Way(error)
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Self::Tpm(error)
    }
}

impl From<Fault> for WayError {
    fn from(fault: Fault) -> Self {
        let error = match fault {
            Fault::Way(error) => return error,
            Fault::Tpm(error) => error,
        };
        // The number, which `tpm2_rc_decode` explains.
        let number = match error {
            Error::Tss2Error(Code::FormatZero(code)) => code.to_string(),
            Error::Tss2Error(Code::FormatOne(code)) => code.to_string(),
            other => return Self::Refused(other.to_string()),
        };
        match reason(error) {
            None | Some(Kind::Failure | Kind::Initialize) => {
                Self::Gone(format!("no valid answer from the TPM ({number})"))
            }
            Some(Kind::Integrity) => Self::Wrong,
            Some(Kind::AuthFail | Kind::BadAuth) => Self::Refused(PASSWORD.to_owned()),
            Some(_) => Self::Refused(format!("{error} ({number})")),
        }
    }
}

/// Returns the reason that the TPM gave, or `None` if the error comes from the connection to it.
pub(crate) fn reason(error: Error) -> Option<Kind> {
    match error {
        Error::Tss2Error(code) => code.kind(),
        Error::WrapperError(_) => None,
    }
}
