"""Disks on loop devices, which can die, hang or be slow."""

import contextlib
import fcntl
import os
import shutil
import struct
import subprocess
from pathlib import Path

from meter import SECTOR_BYTES
from system import LIBC, Failure

EXT4_IOC_SHUTDOWN, WITHOUT_FLUSH = 0x8004587D, 2
MNT_DETACH = 2
CGROUPS = Path("/sys/fs/cgroup")


def run(*command: object) -> None:
    done = subprocess.run(list(map(str, command)), stdin=subprocess.DEVNULL, capture_output=True, text=True)
    if done.returncode:
        raise Failure(f"{command[0]}: {done.stderr.strip()}")


class Drive:
    """An ext4 file system in a sparse file beside its mount point."""

    def __init__(self, path: Path, size: int) -> None:
        self.path = path
        self._size = size
        self._image = path.with_name(f"{path.name}.img")

    def insert(self) -> None:
        """Mounts a new, empty disk in place of the old one."""
        self.path.mkdir(parents=True, exist_ok=True)
        self._image.unlink(missing_ok=True)
        layout = ("-b", 4096, "-i", 16384, "-m", 0, "-J", "size=8", "-E", "lazy_itable_init=1,lazy_journal_init=1")
        run("mkfs.ext4", "-q", *layout, self._image, f"{self._size >> 10}K")
        self.unmount()
        self.mount()
        (self.path / "lost+found").rmdir()

    def mount(self) -> None:
        run("mount", "-o", "loop,noatime,noinit_itable", self._image, self.path)

    def unmount(self) -> None:
        """Leaves the empty mount point, if the disk is mounted. The loop device ends with its last open file."""
        LIBC.umount2(bytes(self.path), MNT_DETACH)

    def die(self) -> None:
        """Makes each read and write of a file fail with EIO, also if the page cache has it."""
        # On a mere mount point, this call would stop the file system of the machine.
        self._device()
        fd = os.open(self.path, os.O_RDONLY)
        try:
            fcntl.ioctl(fd, EXT4_IOC_SHUTDOWN, struct.pack("I", WITHOUT_FLUSH))
        finally:
            os.close(fd)

    def _device(self) -> Path:
        """Returns the folder of the loop device in /sys. Fails unless this disk is mounted."""
        number = self.path.stat().st_dev
        device = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}")
        with contextlib.suppress(FileNotFoundError):
            if self._image.samefile((device / "loop/backing_file").read_text().strip()):
                return device
        raise Failure(f"{self.path} is not mounted")

    def device_number(self) -> str:
        return self._device().name

    def read_bytes(self) -> int:
        return int((self._device() / "stat").read_text().split()[2]) * SECTOR_BYTES

    def written_bytes(self) -> int:
        return int((self._device() / "stat").read_text().split()[6]) * SECTOR_BYTES

    def used_share(self) -> float:
        """Returns the share that `df` shows."""
        usage = shutil.disk_usage(self.path)
        return usage.used / (usage.used + usage.free)

    def files(self) -> dict[Path, int]:
        """Returns the length of each file."""
        lengths = {}
        for parent, _, names in os.walk(self.path):
            for name in names:
                with contextlib.suppress(FileNotFoundError):
                    lengths[Path(parent, name)] = Path(parent, name).stat().st_size
        return lengths

    def file_bytes(self) -> int:
        return sum(self.files().values())


class Throttle:
    """A cgroup that limits the rate at which its processes read and write single disks."""

    def __init__(self) -> None:
        self._is_version_1 = (CGROUPS / "blkio").is_dir()
        self._folder = (CGROUPS / "blkio" if self._is_version_1 else CGROUPS) / f"kvnode-disks-{os.getpid()}"
        self._devices: set[str] = set()
        self._folder.mkdir()

    def admit(self, pid: int) -> None:
        (self._folder / "cgroup.procs").write_text(str(pid))

    def limit(self, drive: Drive, bytes_per_second: int) -> None:
        device = drive.device_number()
        self._devices.add(device)
        self._set(device, bytes_per_second)

    def lift(self) -> None:
        """Ends all limits. Even SIGKILL does not end a process that waits for a disk."""
        while self._devices:
            self._set(self._devices.pop(), 0)

    def _set(self, device: str, rate: int) -> None:
        if self._is_version_1:
            for direction in ("read", "write"):
                (self._folder / f"blkio.throttle.{direction}_bps_device").write_text(f"{device} {rate}")
        else:
            (self._folder / "io.max").write_text(f"{device} rbps={rate or 'max'} wbps={rate or 'max'}")

    def close(self) -> None:
        """Removes the cgroup, whose processes must have ended."""
        self._folder.rmdir()
