//! The bundled parts, on glommio: a log with direct I/O, TCP, and the system's clocks.

mod disk;
