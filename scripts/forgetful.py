"""A file system in memory that keeps, when the power goes, no more than POSIX promises. Needs FUSE and pyfuse3.

- Of a file, each page that was written since its last sync is kept or not, and so is its new length.
- Of a folder, some of the first changes since its last sync are kept. The sync of a file does not make its name durable.
- A sync that fails does as Linux does: the pages count as written and can be read, but no later sync takes them to the disk.
"""
import errno, itertools, os, stat, threading

import pyfuse3, trio

PAGE = 4096


class File:
    def __init__(self, folder, name, data=b""):
        # Its folder's name and its own, by which a test knows what it is.
        self.folder, self.name = folder, name
        self.data, self.disk, self.dirty = bytearray(data), bytearray(data), set()
        self.links, self.handles = 1, 0

    def write(self, at, data):
        if at > len(self.data):
            self.resize(at)
        self.data[at:at + len(data)] = data
        self.dirty.update(range(at // PAGE, (at + len(data) - 1) // PAGE + 1))

    def resize(self, length):
        ends = sorted((length, len(self.data)))
        self.dirty.update(range(ends[0] // PAGE, ends[1] // PAGE + 1))
        fit(self.data, length)

    def write_back(self, pages, length):
        fit(self.disk, length)
        for page in pages:
            begin, end = page * PAGE, min((page + 1) * PAGE, length, len(self.data))
            self.disk[begin:end] = self.data[begin:end]

    def sync(self):
        self.write_back(self.dirty, len(self.data))
        self.dirty.clear()

    def fail_sync(self):
        self.dirty.clear()

    def after_loss(self, rng):
        share = rng.choice([0, 0, 0.5, 1])
        self.write_back([page for page in self.dirty if rng.random() < share], len(self.data if rng.random() < share else self.disk))
        return File(self.folder, self.name, self.disk)


class Folder:
    def __init__(self, name, entries=()):
        self.name, self.entries, self.disk, self.changes = name, dict(entries), dict(entries), []

    def change(self, change):
        """Gives names to files at once; a name without a file is removed."""
        self.changes.append(change)
        update(self.entries, change)

    def sync(self):
        self.disk, self.changes = dict(self.entries), []

    def fail_sync(self):
        pass

    def after_loss(self, rng):
        for change in self.changes[:rng.choice([0, rng.randint(0, len(self.changes))])]:
            update(self.disk, change)
        return Folder(self.name, {name: node.after_loss(rng) for name, node in self.disk.items()})


def fit(data, length):
    data[length:] = bytes(max(0, length - len(data)))


def update(entries, change):
    for name, node in change.items():
        if node:
            entries[name] = node
        else:
            entries.pop(name, None)


class Forgetful(pyfuse3.Operations):
    """Mounted by `with`. `watch(step, node)` is called before each write, sync, rename and removal; it may call `cut`, or raise
    `SyncFails` or `SyncLies` at a sync."""

    def __init__(self, path, rng, watch):
        super().__init__()
        self.path, self.rng, self.watch = path, rng, watch
        self.next_number, self.left = itertools.count(pyfuse3.ROOT_INODE + 1), Folder("")
        self.power_on()

    def __enter__(self):
        pyfuse3.init(self, str(self.path), {"fsname=forgetful"})
        self.thread = threading.Thread(target=trio.run, args=[pyfuse3.main], daemon=True)
        self.thread.start()
        return self

    def __exit__(self, *_):
        trio.from_thread.run_sync(pyfuse3.terminate, trio_token=pyfuse3.trio_token)
        self.thread.join()
        pyfuse3.close()

    def cut(self):
        """From now on every call fails."""
        self.left, self.nodes = self.nodes[pyfuse3.ROOT_INODE].after_loss(self.rng), {}

    def power_on(self):
        self.nodes, self.left = {pyfuse3.ROOT_INODE: self.left}, None
        self.nodes[pyfuse3.ROOT_INODE].number = pyfuse3.ROOT_INODE

    def node(self, number, step=None):
        if step and number in self.nodes:
            self.watch(step, self.nodes[number])
        if number not in self.nodes:
            raise pyfuse3.FUSEError(errno.EIO)
        return self.nodes[number]

    def entry(self, folder, name):
        if not (node := self.node(folder).entries.get(name)):
            raise pyfuse3.FUSEError(errno.ENOENT)
        return node

    def about(self, node):
        if not hasattr(node, "number"):
            node.number = next(self.next_number)
        self.nodes[node.number] = node
        about = pyfuse3.EntryAttributes()
        about.st_ino, about.st_uid, about.st_gid = node.number, os.getuid(), os.getgid()
        # The kernel must remember nothing through a loss of power.
        about.entry_timeout = about.attr_timeout = 0
        if isinstance(node, Folder):
            about.st_mode = stat.S_IFDIR | 0o700
        else:
            about.st_mode, about.st_size, about.st_nlink = stat.S_IFREG | 0o600, len(node.data), node.links
        return about

    async def statfs(self, _):
        room = pyfuse3.StatvfsData()
        room.f_bsize = room.f_frsize = PAGE
        room.f_blocks = room.f_bfree = room.f_bavail = 1 << 24
        return room

    async def lookup(self, folder, name, _):
        return self.about(self.entry(folder, name))

    async def getattr(self, number, _):
        return self.about(self.node(number))

    async def setattr(self, number, about, fields, *_):
        if fields.update_size:
            self.node(number, "write").resize(about.st_size)
        return self.about(self.node(number))

    async def opendir(self, number, _):
        return number

    async def readdir(self, number, after, token):
        # In the order of their numbers, which stays if entries are removed meanwhile.
        listed = sorted((self.about(node).st_ino, name, node) for name, node in self.node(number).entries.items())
        for place, name, node in listed:
            if place > after and not pyfuse3.readdir_reply(token, name, self.about(node), place):
                return

    async def releasedir(self, _):
        pass

    async def mkdir(self, folder, name, *_):
        self.node(folder).change({name: Folder(name.decode())})
        return self.about(self.entry(folder, name))

    async def create(self, folder, name, *_):
        self.node(folder).change({name: File(self.node(folder).name, name.decode())})
        about = self.about(self.entry(folder, name))
        return await self.open(about.st_ino, 0, None), about

    async def open(self, number, flags, _):
        file = self.node(number)
        file.handles += 1
        if flags & os.O_TRUNC:
            file.resize(0)
        return pyfuse3.FileInfo(fh=number, direct_io=True)

    async def release(self, number):
        if file := self.nodes.get(number):
            file.handles -= 1
            self.let_go(file)

    def let_go(self, file):
        if not file.links and not file.handles:
            self.nodes.pop(getattr(file, "number", None), None)

    async def read(self, number, at, length):
        return bytes(self.node(number).data[at:at + length])

    async def write(self, number, at, data):
        self.node(number, "write").write(at, data)
        return len(data)

    async def fsync(self, number, _):
        try:
            self.node(number, "sync").sync()
        except SyncLies:
            pass
        except SyncFails:
            self.node(number).fail_sync()
            raise pyfuse3.FUSEError(errno.EIO) from None

    fsyncdir = fsync

    async def rename(self, folder, name, new_folder, new_name, *_):
        node = self.entry(folder, name)
        self.node(folder, "rename")
        replaced = self.node(new_folder).entries.get(new_name)
        if folder == new_folder:
            self.node(folder).change({name: None, new_name: node})
        else:
            self.node(new_folder).change({new_name: node})
            self.node(folder).change({name: None})
        node.name = new_name.decode()
        if isinstance(replaced, File):
            replaced.links = 0

    async def unlink(self, folder, name, _):
        node = self.entry(folder, name)
        self.node(folder, "removal").change({name: None})
        if isinstance(node, File):
            node.links = 0
            self.let_go(node)

    rmdir = unlink


class SyncFails(Exception):
    pass


class SyncLies(Exception):
    """It reports success and does nothing."""
