mod etcd3;
mod flags;
mod sources;
