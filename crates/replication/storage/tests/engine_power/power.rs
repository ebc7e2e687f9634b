//! Simulates power loss for code that does its own file operations, by interposing `fsync`.
//!
//! The replacement records what each sync has covered. At any moment, the directory can then be written out as the
//! device would hold it after a power loss: names as of their folder's last sync, contents as of their file's last
//! sync, and a seeded random part of everything newer.
//!
//! A sync can be made to fail. As on Linux, its pages then count as clean, and a later successful sync does not write
//! them. (Folders differ: a file system that cannot write its journal accepts no more changes.)
#![allow(
    unsafe_code,
    reason = "the tree's crate calls the system itself, and there is no other way below it"
)]
#![allow(unreachable_pub, reason = "part of a test program")]

use std::collections::{BTreeMap, HashMap};
use std::ffi::{OsString, c_int};
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_random::SplitMix64;
use quorate_storage::engine::suite::Factory;
use quorate_storage::engine::{LsmEngine, LsmOptions};

const PAGE_BYTES: usize = 4096;
const EIO: c_int = 5;

unsafe extern "C" {
    fn __errno_location() -> *mut c_int;
}

/// The system's `fsync`, for this whole process.
#[unsafe(no_mangle)]
pub extern "C" fn fsync(file: c_int) -> c_int {
    let path = fs::read_link(format!("/proc/self/fd/{file}")).unwrap();
    for device in DEVICES.lock().unwrap_or_else(PoisonError::into_inner).iter() {
        if path.starts_with(&device.path) && !device.sync(&path, file) {
            // SAFETY: it is this thread's own.
            unsafe { *__errno_location() = EIO };
            return -1;
        }
    }
    0
}

/// The system's `fdatasync`.
#[unsafe(no_mangle)]
pub extern "C" fn fdatasync(file: c_int) -> c_int {
    fsync(file)
}

static DEVICES: Mutex<Vec<Arc<Device>>> = Mutex::new(Vec::new());

/// A directory whose syncs are noted.
pub struct Device {
    path: PathBuf,
    state: Mutex<State>,
    /// What the test knows to be durable; each image has what it was when it was taken.
    pub promised: AtomicU64,
}

#[derive(Clone, Default)]
struct State {
    syncs: u64,
    fails_drains: bool,
    fails_at: Option<u64>,
    /// By inode.
    files: HashMap<u64, Synced>,
    folders: HashMap<u64, BTreeMap<OsString, u64>>,
    /// A handle of each synced folder, so that its inode is not reused: an image would take the new file for the folder.
    open_folders: HashMap<u64, Arc<File>>,
    /// An image from before each sync.
    images: Option<Vec<Image>>,
    /// Where the directory is copied to before each sync, as processes see it: what is left if this one is killed.
    copies: Option<PathBuf>,
}

impl State {
    fn read(&mut self, folder: &Path) {
        let names = names(folder);
        for (name, inode) in &names {
            let path = folder.join(name);
            if path.is_dir() {
                self.read(&path);
                continue;
            }
            let bytes = Arc::new(fs::read(&path).unwrap());
            let synced = Synced {
                clean: Arc::clone(&bytes),
                bytes,
                _file: Arc::new(File::open(&path).unwrap()),
            };
            self.files.insert(*inode, synced);
        }
        self.note_folder(File::open(folder).unwrap(), names);
    }

    fn note_folder(&mut self, folder: File, names: BTreeMap<OsString, u64>) {
        let inode = folder.metadata().unwrap().ino();
        self.folders.insert(inode, names);
        self.open_folders.insert(inode, Arc::new(folder));
    }
}

#[derive(Clone)]
struct Synced {
    /// The contents on the device.
    bytes: Arc<Vec<u8>>,
    /// The contents that the system considers written.
    clean: Arc<Vec<u8>>,
    /// Keeps the inode from being used again.
    _file: Arc<File>,
}

/// What a device has at one moment.
#[derive(Clone)]
pub struct Image {
    root: u64,
    files: HashMap<u64, Synced>,
    folders: HashMap<u64, BTreeMap<OsString, u64>>,
    pub promised: u64,
}

impl Device {
    /// Begins to note the syncs in a directory. The device has all that is there.
    pub fn watch(path: &Path) -> Arc<Self> {
        let mut state = State::default();
        state.read(path);
        let device = Arc::new(Self {
            path: path.to_path_buf(),
            state: Mutex::new(state),
            promised: AtomicU64::new(0),
        });
        DEVICES.lock().unwrap().push(Arc::clone(&device));
        device
    }

    pub fn forget(self: Arc<Self>) {
        DEVICES.lock().unwrap().retain(|other| !Arc::ptr_eq(other, &self));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// From now on, keeps an image from before each sync.
    pub fn keep_images(&self) {
        self.state().images = Some(Vec::new());
    }

    /// Copies the directory before each sync from now on, to folders that are counted from 1.
    pub fn keep_copies(&self, to: &Path) {
        let mut state = self.state();
        (state.syncs, state.copies) = (0, Some(to.to_path_buf()));
    }

    pub fn take_images(&self) -> Vec<Image> {
        self.state().images.take().unwrap_or_default()
    }

    /// Has the `nth` sync from now, counted from 1, fail.
    pub fn fail_sync(&self, nth: u64) {
        let mut state = self.state();
        state.fails_at = Some(state.syncs + nth);
    }

    /// Whether the sync that is to fail has come. If not, it does not fail.
    pub fn has_failed(&self) -> bool {
        self.state().fails_at.take().is_none()
    }

    /// Has the syncs of the lock file fail, which empty the device's cache.
    pub fn fail_drains(&self) {
        self.state().fails_drains = true;
    }

    pub fn image(&self) -> Image {
        self.image_of(&self.state())
    }

    fn image_of(&self, state: &State) -> Image {
        Image {
            promised: self.promised.load(Ordering::SeqCst),
            root: fs::metadata(&self.path).unwrap().ino(),
            files: state.files.clone(),
            folders: state.folders.clone(),
        }
    }

    /// Returns false if the sync fails.
    fn sync(&self, path: &Path, descriptor: c_int) -> bool {
        let mut state = self.state();
        if state.fails_drains && path.ends_with("lock") {
            return false;
        }
        state.syncs += 1;
        if state.images.is_some() {
            let image = self.image_of(&state);
            state.images.as_mut().unwrap().push(image);
        }
        let nth = state.syncs;
        if let Some(to) = &state.copies {
            copy(&self.path, &to.join(nth.to_string()));
        }
        let fails = state.fails_at.take_if(|at| *at == nth).is_some();
        let opened = format!("/proc/self/fd/{descriptor}");
        let about = fs::metadata(&opened).unwrap();
        if about.is_dir() {
            if !fails {
                state.note_folder(File::open(&opened).unwrap(), names(path));
            }
            return !fails;
        }
        let file = Arc::new(File::open(&opened).unwrap());
        let now = Arc::new(fs::read(&opened).unwrap());
        let known = state.files.entry(about.ino()).or_insert_with(|| Synced {
            bytes: Arc::default(),
            clean: Arc::default(),
            _file: file,
        });
        if !fails {
            known.bytes = Arc::new(written(&known.bytes, &known.clean, &now));
        }
        known.clean = now;
        !fails
    }

    /// Writes out what is left after a power loss now. With seed 0 that is only what was synced, with 1 everything.
    pub fn lose_power(&self, seed: u64, to: &Path) {
        // Syncs wait meanwhile, so that all that is read now could have been on its way.
        let state = self.state();
        let image = self.image_of(&state);
        let mut dice = SplitMix64::new(seed);
        let mut keeps = |part: u64| match seed {
            0 => false,
            1 => true,
            _ => dice.below(part) > 0,
        };
        image.write_folder(image.root, to, Some(&self.path), &mut keeps);
    }
}

/// The bytes of the device after a sync: pages that are not dirty are not written.
fn written(device: &[u8], clean: &[u8], now: &[u8]) -> Vec<u8> {
    let mut bytes = now.to_vec();
    for at in (0..now.len()).step_by(PAGE_BYTES) {
        let page = |of: &[u8]| of[at.min(of.len())..(at + PAGE_BYTES).min(of.len())].to_vec();
        let to = (at + PAGE_BYTES).min(now.len());
        if page(now) == page(clean) {
            let mut old = page(device);
            old.resize(to - at, 0);
            bytes[at..to].copy_from_slice(&old);
        }
    }
    bytes
}

fn names(folder: &Path) -> BTreeMap<OsString, u64> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    // One that goes meanwhile was not synced.
    let known = entries.filter_map(|entry| Some((entry.file_name(), entry.metadata().ok()?.ino())));
    known.collect()
}

impl Image {
    /// Writes out what the device has, and nothing newer.
    pub fn write(&self, to: &Path) {
        self.write_folder(self.root, to, None, &mut |_| false);
    }

    /// `live` is the folder as processes see it, of which `keeps` chooses what else got to the device.
    fn write_folder(&self, folder: u64, to: &Path, live: Option<&Path>, keeps: &mut impl FnMut(u64) -> bool) {
        fs::create_dir_all(to).unwrap();
        let synced = self.folders.get(&folder).cloned().unwrap_or_default();
        let now = live.map_or_else(|| synced.clone(), names);
        let mut entries = synced.clone();
        for name in synced.keys().chain(now.keys()) {
            if synced.get(name) != now.get(name) && keeps(2) {
                match now.get(name) {
                    Some(inode) => entries.insert(name.clone(), *inode),
                    None => entries.remove(name),
                };
            }
        }
        for (name, inode) in entries {
            let live = live
                .map(|live| live.join(&name))
                .filter(|_| now.get(&name) == Some(&inode));
            let to = to.join(&name);
            let is_folder =
                self.folders.contains_key(&inode) || live.as_ref().is_some_and(|live| live.is_dir());
            if is_folder {
                self.write_folder(inode, &to, live.as_deref(), keeps);
                continue;
            }
            let device = self.files.get(&inode).map(|file| Arc::clone(&file.bytes));
            let mut bytes = device.as_deref().cloned().unwrap_or_default();
            if let Some(now) = live.and_then(|live| fs::read(live).ok())
                && keeps(4)
            {
                // Some of the newer pages are there.
                bytes.resize(now.len(), 0);
                for (page, now) in bytes.chunks_mut(PAGE_BYTES).zip(now.chunks(PAGE_BYTES)) {
                    if page != now && keeps(3) {
                        page.copy_from_slice(now);
                    }
                }
            }
            fs::write(to, bytes).unwrap();
        }
    }
}

pub fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &to);
        } else {
            fs::copy(entry.path(), to).unwrap();
        }
    }
}

/// Opens [`LsmEngine`]s, and cuts their power.
pub struct Lsm {
    scratch: PathBuf,
    lives: u32,
    options: LsmOptions,
    pub device: Option<Arc<Device>>,
}

impl Lsm {
    pub fn new(name: &str, options: LsmOptions) -> Self {
        let scratch = std::env::temp_dir().join(format!("quorate-lsm-{}-{name}", std::process::id()));
        let _ = fs::remove_dir_all(&scratch);
        Self {
            scratch,
            lives: 0,
            options,
            device: None,
        }
    }

    pub fn path(&self) -> PathBuf {
        self.scratch.join(self.lives.to_string())
    }

    /// The next directory, whose syncs are noted.
    fn move_on(&mut self) {
        if let Some(device) = self.device.take() {
            device.forget();
        }
        self.lives += 1;
        fs::create_dir_all(self.path()).unwrap();
        self.device = Some(Device::watch(&self.path()));
    }
}

impl Drop for Lsm {
    fn drop(&mut self) {
        if let Some(device) = self.device.take() {
            device.forget();
        }
        let _ = fs::remove_dir_all(&self.scratch);
    }
}

/// Small memtables and tables, so that few changes take part in flushes and merges.
pub fn small() -> LsmOptions {
    LsmOptions {
        memtable_bytes: 8 << 10,
        recent_bytes: 4 << 10,
        table_bytes: 16 << 10,
        ..LsmOptions::default()
    }
}

impl Factory for Lsm {
    type Engine = LsmEngine;

    fn reset(&mut self) {
        let _ = fs::remove_dir_all(self.path());
        self.move_on();
    }

    fn open(&mut self) -> LsmEngine {
        if self.device.is_none() {
            self.move_on();
        }
        LsmEngine::open_with(self.path(), self.options.clone()).unwrap()
    }

    fn crash(&mut self, engine: LsmEngine, seed: u64) {
        let (old, device) = (self.path(), self.device.take().unwrap());
        self.lives += 1;
        device.lose_power(seed % 8, &self.path());
        drop(engine);
        device.forget();
        fs::remove_dir_all(old).unwrap();
        self.device = Some(Device::watch(&self.path()));
    }
}
