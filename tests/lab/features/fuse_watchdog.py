"""A watchdog device that takes the real system calls, where there is neither hardware nor CUSE: one file of a file system in
user space, whose ioctls come to us. Needs root and /dev/fuse."""

import ctypes
import errno
import os
import stat
import struct
import threading

WDIOC_SETTIMEOUT = 0xC0045706
LOOKUP, FORGET, GETATTR, SETATTR, OPEN, WRITE, RELEASE, FLUSH, INIT, INTERRUPT, IOCTL, BATCH_FORGET = (
    *(1, 2, 3, 4, 14, 16, 18, 25, 26, 36, 39, 42),
)
ROOT, FILE = 1, 2  # nodes
DIRECT_IO = 1


def available():
    return os.geteuid() == 0 and os.access("/dev/fuse", os.R_OK | os.W_OK)


def _attributes(node):
    mode = stat.S_IFDIR | 0o755 if node == ROOT else stat.S_IFREG | 0o666
    return struct.pack("6Q10I", node, 0, 0, 0, 0, 0, 0, 0, 0, mode, 1, 0, 0, 0, 4096, 0)


class FuseWatchdog:
    """`text` is what the device was told: Ctimeout=SECONDS and a newline for the ioctl, else what was written."""

    def __init__(self, directory):
        self.directory, self.path, self.text = directory, os.path.join(directory, "watchdog"), ""
        os.makedirs(directory, exist_ok=True)
        self.libc = ctypes.CDLL(None, use_errno=True)
        self.fd = os.open("/dev/fuse", os.O_RDWR | os.O_CLOEXEC)
        options = f"fd={self.fd},rootmode=40000,user_id=0,group_id=0,allow_other".encode()
        if self.libc.mount(b"watchdog", directory.encode(), b"fuse", 0, options) != 0:
            raise OSError(ctypes.get_errno(), "mount of a file system in user space")
        threading.Thread(target=self._serve, daemon=True).start()

    def close(self):
        """The thread ends with the mount."""
        self.libc.umount2(self.directory.encode(), 2)  # MNT_DETACH

    def _serve(self):
        while True:
            try:
                request = os.read(self.fd, 1 << 20)
            except InterruptedError:
                continue
            except OSError:  # ENODEV: unmounted
                os.close(self.fd)
                return
            _, operation, unique, node = struct.unpack_from("IIQQ", request)
            if operation in (FORGET, BATCH_FORGET, INTERRUPT):
                continue
            answer = self._answer(operation, node, request[40:])
            error = -answer if isinstance(answer, int) else 0
            body = b"" if isinstance(answer, int) else answer
            os.write(self.fd, struct.pack("IiQ", 16 + len(body), error, unique) + body)

    def _answer(self, operation, node, body):
        """Bytes, or the number of an error."""
        if operation == INIT:
            return struct.pack("4I2H2I2H8I", 7, 31, 0, 0, 1, 1, 1 << 16, 1, 16, 0, *[0] * 8)
        if operation == LOOKUP:
            return struct.pack("4Q2I", FILE, 0, 0, 0, 0, 0) + _attributes(FILE) if body == b"watchdog\0" else errno.ENOENT
        if operation in (GETATTR, SETATTR):
            return struct.pack("Q2I", 0, 0, 0) + _attributes(node)
        if operation == OPEN:
            return struct.pack("Q2I", 0, DIRECT_IO, 0)
        if operation in (FLUSH, RELEASE):
            return b""
        if operation == WRITE:
            size = struct.unpack_from("I", body, 16)[0]
            self.text += body[40 : 40 + size].decode()
            return struct.pack("2I", size, 0)
        if operation == IOCTL and struct.unpack_from("I", body, 12)[0] == WDIOC_SETTIMEOUT:
            self.text += f"Ctimeout={struct.unpack_from('i', body, 32)[0]}\n"
            return struct.pack("i3I", 0, 0, 0, 0) + body[32:36]
        return errno.ENOSYS
