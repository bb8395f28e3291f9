"""The key ids and decryption rules of the plugins of Azure, Vault, Google and AWS.

Each line of the file `keys` is a version of the service's key, or `-` once it is retired. The service is down while
the file `outage` exists.
"""

import secrets
from hashlib import sha256
from pathlib import Path

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM


class PlainError(Exception):
    """An error without a status code, which is how all four report every failure."""


class Original:
    """A plugin that encrypts with the newest version, and decrypts with the one that the ciphertext names."""

    protocol = "v2"

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.configured = len(self.keys())

    def keys(self) -> list[str]:
        if (self.directory / "outage").exists():
            raise PlainError("the service is not reachable")
        return (self.directory / "keys").read_text().split()

    def version(self) -> int:
        return len(self.keys())

    def key_id(self, version: int) -> str:
        return str(version)

    def status(self) -> tuple[str, str]:
        """Returns the health and the key id."""
        return "ok", self.encrypt(b"probe")[0]

    def encrypt(self, plaintext: bytes) -> tuple[str, bytes]:
        version, nonce = self.version(), secrets.token_bytes(12)
        sealed = self.cipher(version).encrypt(nonce, plaintext, None)
        return self.key_id(version), bytes([version]) + nonce + sealed

    def decrypt(self, key_id: str, ciphertext: bytes) -> bytes:
        try:
            return self.cipher(ciphertext[0]).decrypt(ciphertext[1:13], ciphertext[13:], None)
        except InvalidTag:
            raise PlainError("not authentic") from None

    def cipher(self, version: int) -> AESGCM:
        key = self.keys()[version - 1]
        if key == "-":
            raise PlainError("the key is disabled")
        return AESGCM(bytes.fromhex(key))


class Azure(Original):
    """Serves the version that it was started with, and no other. The id is a hash of that version's URL."""

    def version(self) -> int:
        return self.configured

    def key_id(self, version: int) -> str:
        return sha256(f"https://v.vault.example/keys/nodes/{version}".encode()).hexdigest()

    def decrypt(self, key_id: str, ciphertext: bytes) -> bytes:
        if key_id != self.key_id(self.configured):
            raise PlainError(f"key id {key_id} is not the expected one")
        return super().decrypt(key_id, ciphertext)


class Google(Original):
    """The status has the id from before its own probe, which after a start has no version."""

    protocol = "v2beta1"
    name = "projects/p/locations/l/keyRings/r/cryptoKeys/nodes"
    last = name

    def key_id(self, version: int) -> str:
        self.last = f"{self.name}/cryptoKeyVersions/{version}"
        return self.last

    def status(self) -> tuple[str, str]:
        before = self.last
        try:
            return super().status()[0], before
        except PlainError:
            return "the key is not reachable", before


class AwsAlias(Original):
    """The id is the configured string, whichever key the alias points to."""

    protocol = "v2beta1"

    def key_id(self, version: int) -> str:
        return "arn:aws:kms:r:1:alias/nodes"

    def status(self) -> tuple[str, str]:
        try:
            return super().status()
        except PlainError:
            return "err", self.key_id(self.configured)


class Aws(AwsAlias):
    """Is configured with the ARN of one key, and decrypts with all."""

    def version(self) -> int:
        return self.configured

    def key_id(self, version: int) -> str:
        return f"arn:aws:kms:r:1:key/{version}"


ORIGINALS: dict[str, type[Original]] = {
    "azure": Azure,
    "vault": Original,
    "google": Google,
    "aws": Aws,
    "aws-alias": AwsAlias,
}
