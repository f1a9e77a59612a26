//! A simulated object store, which all nodes of a test cluster share.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use sql_statement::object_store::{
    Download, Location, ObjectStore, ObjectStores, Request, StoreError, Tuning,
};
use txn::Env;

use crate::location;

/// The files and the faults of a simulated store.
#[derive(Default)]
pub struct MemoryState {
    /// The files, by location and path.
    pub files: BTreeMap<String, Bytes>,
    /// The share of requests that fail. Half of those take effect first.
    pub failure_percent: u64,
    /// The longest time that a request takes.
    pub latency_ms: u64,
    /// The store refuses to delete or overwrite a file.
    pub is_write_once: bool,
    /// Every request whose path contains the text fails with the error.
    pub outage: Option<(&'static str, StoreError)>,
}

/// A simulated store. Clones share its state.
#[derive(Clone, Default)]
pub struct MemoryStore(Arc<Mutex<MemoryState>>);

impl MemoryStore {
    /// Locks the state.
    pub fn state(&self) -> MutexGuard<'_, MemoryState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns one node's access. Backups through it have tiny files and many checkpoints.
    pub fn client(&self, env: &Env) -> Arc<dyn ObjectStores> {
        Arc::new(Client { store: self.clone(), env: env.clone(), root: String::new() })
    }
}

impl MemoryState {
    fn check_writable(&self, path: &str) -> Result<(), StoreError> {
        match self.is_write_once && self.files.contains_key(path) {
            true => Err(StoreError::permanent("the file is locked")),
            false => Ok(()),
        }
    }
}

#[derive(Clone)]
struct Client {
    store: MemoryStore,
    env: Env,
    root: String,
}

impl Client {
    fn request<'a, T: 'a>(
        &'a self,
        path: &'a str,
        apply: impl FnOnce(&mut MemoryState, String) -> Result<T, StoreError> + Send + 'a,
    ) -> Request<'a, T> {
        let latency = self.env.rng.below(self.store.state().latency_ms + 1);
        Box::pin(async move {
            self.env.clock.sleep(Duration::from_millis(latency)).await;
            let mut state = self.store.state();
            if let Some((_, error)) = state.outage.as_ref().filter(|(text, _)| path.contains(*text))
            {
                return Err(error.clone());
            }
            let fails = self.env.rng.below(100) < state.failure_percent;
            let applies = !fails || self.env.rng.below(2) == 0;
            let result = applies.then(|| apply(&mut state, format!("{}/{path}", self.root)));
            let error = || StoreError::transient("simulated failure");
            result.filter(|_| !fails).ok_or_else(error)?
        })
    }
}

impl ObjectStores for Client {
    fn open(&self, location: &Location) -> Result<Arc<dyn ObjectStore>, StoreError> {
        Ok(Arc::new(Client { root: location::display(location), ..self.clone() }))
    }

    fn tuning(&self) -> Tuning {
        let checkpoint_interval = Duration::from_millis(100);
        Tuning { file_bytes: 4_000, page_rows: 20, checkpoint_interval, key_iterations: 10 }
    }
}

impl ObjectStore for Client {
    fn put<'a>(&'a self, path: &'a str, contents: Bytes) -> Request<'a, ()> {
        self.request(path, move |state, path| {
            state.check_writable(&path)?;
            state.files.insert(path, contents);
            Ok(())
        })
    }

    fn get<'a>(&'a self, path: &'a str, max_bytes: u64) -> Request<'a, Download> {
        self.request(path, move |state, path| {
            Ok(match state.files.get(&path) {
                Some(file) if file.len() as u64 > max_bytes => {
                    Download::TooLarge(file.len() as u64)
                }
                Some(file) => Download::Contents(file.clone()),
                None => Download::Missing,
            })
        })
    }

    fn list<'a>(&'a self, directory: &'a str) -> Request<'a, Vec<(String, Option<u64>)>> {
        self.request(directory, |state, directory| {
            let entries = state.files.iter().filter_map(|(path, contents)| {
                let name = path.strip_prefix(&directory)?.strip_prefix('/')?;
                Some(match name.split_once('/') {
                    Some((subdirectory, _)) => (subdirectory.to_owned(), None),
                    None => (name.to_owned(), Some(contents.len() as u64)),
                })
            });
            Ok(entries.collect::<BTreeMap<_, _>>().into_iter().collect())
        })
    }

    fn delete<'a>(&'a self, path: &'a str) -> Request<'a, ()> {
        self.request(path, |state, path| {
            state.check_writable(&path)?;
            state.files.remove(&path);
            Ok(())
        })
    }
}
