//! Long values and long pipelines of reads take few round trips.
