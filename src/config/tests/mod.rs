mod flags;
mod sources;
