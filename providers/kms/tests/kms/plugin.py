"""A KMS v2 plugin for the tests. Its keys are in a file.

It works in the directory that is its argument:

  keys    a line for each key, in hexadecimal; the last one encrypts
  fault   `method what text`, if a call is to go wrong: see `spoil`
  socket  where it listens

With a second argument, it behaves like that plugin of `originals.py` instead.
"""

import secrets
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from hashlib import sha256
from pathlib import Path
from typing import Any, TypeVar

import grpc
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from originals import ORIGINALS, Original, PlainError

DIRECTORY = Path(sys.argv[1])
# The plugin must get this back with the ciphertext.
NONCE = "nonce.kms.example"
T = TypeVar("T")

sys.path.insert(0, str(Path(__file__).parent))
messages, services = grpc.protos_and_services("kms.proto")


def keys():
    """Returns the keys by their ids."""
    lines = (DIRECTORY / "keys").read_text().split()
    lines = [line for line in lines if line != "-"]
    return {"test/" + sha256(line.encode()).hexdigest(): bytes.fromhex(line) for line in lines}


def spoil(method, answer, context):
    """Fails with a status code, hangs, or changes a field of the answer."""
    fault = DIRECTORY / "fault"
    wanted, what, text = fault.read_text().split(" ", 2) if fault.exists() else ("", "", "")
    if wanted != method:
        return answer
    if what == "hang":
        time.sleep(60)
    elif what == "once":
        fault.unlink()
        context.abort(grpc.StatusCode.UNKNOWN, text)
    elif what == "annotations":
        answer.annotations[text] = bytes(4096)
    elif what in grpc.StatusCode.__members__:
        context.abort(grpc.StatusCode[what], text)
    else:
        value = getattr(answer, what)
        setattr(answer, what, text if isinstance(value, str) else text.encode())
    return answer


class Plugin(services.KeyManagementServiceServicer):
    def Status(self, request, context):
        answer = messages.StatusResponse(version="v2", healthz="ok", key_id=list(keys())[-1])
        return spoil("Status", answer, context)

    def Encrypt(self, request, context):
        key_id, key = list(keys().items())[-1]
        nonce = secrets.token_bytes(12)
        ciphertext = AESGCM(key).encrypt(nonce, request.plaintext, key_id.encode())
        answer = messages.EncryptResponse(
            ciphertext=ciphertext, key_id=key_id, annotations={NONCE: nonce}
        )
        return spoil("Encrypt", answer, context)

    def Decrypt(self, request, context):
        key_id = request.key_id
        if not request.uid or key_id not in keys():
            context.abort(grpc.StatusCode.NOT_FOUND, "unknown key")
        cipher = AESGCM(keys()[key_id])
        try:
            nonce = request.annotations[NONCE]
            plaintext = cipher.decrypt(nonce, request.ciphertext, key_id.encode())
        except (InvalidTag, ValueError):
            context.abort(grpc.StatusCode.INVALID_ARGUMENT, "not authentic")
        return spoil("Decrypt", messages.DecryptResponse(plaintext=plaintext), context)


def plainly(context: Any, call: Callable[[], T]) -> T:
    try:
        return call()
    except PlainError as error:
        context.abort(grpc.StatusCode.UNKNOWN, str(error))
        raise


class Imitation:
    def __init__(self, original: Original) -> None:
        self.original = original

    def Status(self, request: Any, context: Any) -> Any:
        healthz, key_id = plainly(context, self.original.status)
        return messages.StatusResponse(version=self.original.protocol, healthz=healthz, key_id=key_id)

    def Encrypt(self, request: Any, context: Any) -> Any:
        key_id, ciphertext = plainly(context, lambda: self.original.encrypt(request.plaintext))
        return messages.EncryptResponse(ciphertext=ciphertext, key_id=key_id)

    def Decrypt(self, request: Any, context: Any) -> Any:
        plaintext = plainly(context, lambda: self.original.decrypt(request.key_id, request.ciphertext))
        return messages.DecryptResponse(plaintext=plaintext)


plugin = Imitation(ORIGINALS[sys.argv[2]](DIRECTORY)) if sys.argv[2:] else Plugin()
server = grpc.server(ThreadPoolExecutor(8))
services.add_KeyManagementServiceServicer_to_server(plugin, server)
server.add_insecure_port(f"unix://{DIRECTORY / 'socket'}")
server.start()
server.wait_for_termination()
