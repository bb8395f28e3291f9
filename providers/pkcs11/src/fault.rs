//! Maps PKCS#11 errors to `WayError`.

use cryptoki::context::Function;
use cryptoki::error::{Error, RvError as Code};
use nodeseal::keyring::WayError;

/// `CKR_AEAD_DECRYPT_FAILED`, which the library does not name.
const AEAD_DECRYPT_FAILED: Code = Code::UnknownErrorCode(0x42);

/// Classifies an error. The codes are from PKCS#11 3.1, section 5.1.
pub(crate) fn fault(error: Error) -> WayError {
    let Error::Pkcs11(code, function) = error else {
        return WayError::Gone(format!("the PKCS#11 module cannot be used: {error}"));
    };
    let why = format!("C_{function:?} failed with {code:?}");
    match (code, function) {
        (
            Code::CryptokiNotInitialized
            | Code::DeviceError
            | Code::DeviceRemoved
            | Code::SessionClosed
            | Code::SessionHandleInvalid
            | Code::SlotIdInvalid
            | Code::TokenNotPresent
            | Code::TokenNotRecognized,
            _,
        ) => WayError::Gone(format!("the token was removed or does not work: {why}")),
        // Tokens do not agree on a code for a tag that is not authentic: SoftHSM's is the general one.
        (
            Code::EncryptedDataInvalid
            | Code::EncryptedDataLenRange
            | Code::FunctionFailed
            | Code::GeneralError
            | AEAD_DECRYPT_FAILED,
            Function::Decrypt,
        ) => WayError::Wrong,
        (Code::FunctionFailed | Code::GeneralError, _) => WayError::Gone(why),
        (Code::MechanismInvalid, _) => {
            let next = "use a token that offers CKM_AES_GCM and CKM_AES_KEY_GEN";
            WayError::Refused(format!("{why}: {next}"))
        }
        _ => WayError::Refused(why),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn not_every_failure_to_decrypt_is_a_wrong_key() {
        let decrypt = |code| fault(Error::Pkcs11(code, Function::Decrypt));
        assert!(matches!(decrypt(Code::EncryptedDataInvalid), WayError::Wrong));
        assert!(matches!(decrypt(Code::UserNotLoggedIn), WayError::Refused(_)));
        assert!(matches!(decrypt(Code::DeviceRemoved), WayError::Gone(_)));
    }
}
