// Package etcd implements `tidal etcd import` and `tidal etcd export`.
package etcd
