"""A KMS v2 plugin for the tests. Its keys are in a file.

It works in the directory that is its argument:

  keys    a line for each key, in hexadecimal; the last one encrypts
  fault   `method what text`, if a call is to go wrong: see `spoil`
  socket  where it listens
"""

import secrets
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from hashlib import sha256
from pathlib import Path

import grpc
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

DIRECTORY = Path(sys.argv[1])
# The plugin must get this back with the ciphertext.
NONCE = "nonce.kms.example"

sys.path.insert(0, str(Path(__file__).parent))
messages, services = grpc.protos_and_services("kms.proto")


def keys():
    """Returns the keys by their ids."""
    lines = (DIRECTORY / "keys").read_text().split()
    return {"test/" + sha256(line.encode()).hexdigest(): bytes.fromhex(line) for line in lines}


def spoil(method, answer, context):
    """Fails with a status code, hangs, or changes a field of the answer."""
    fault = DIRECTORY / "fault"
    wanted, what, text = fault.read_text().split(" ", 2) if fault.exists() else ("", "", "")
    if wanted != method:
        return answer
    if what == "hang":
        time.sleep(60)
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


server = grpc.server(ThreadPoolExecutor(8))
services.add_KeyManagementServiceServicer_to_server(Plugin(), server)
server.add_insecure_port(f"unix://{DIRECTORY / 'socket'}")
server.start()
server.wait_for_termination()
