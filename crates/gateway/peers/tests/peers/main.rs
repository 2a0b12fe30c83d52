//! Sessions and the mesh over real links. `../pool` measures memory, so it has a process of its own.

mod ask;
mod hostile;
mod links;
mod mesh;
mod support;
