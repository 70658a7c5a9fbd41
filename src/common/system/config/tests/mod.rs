mod etcd3;
mod etcd3_yaml;
mod flags;
mod sources;
