// Package inflight limits the bytes that a bulk writer has sent and the cluster has not yet committed.
//
// All tables share the links between the nodes, so an application's small write waits behind those bytes. For example,
// 8 MiB take 13 s on a link of 10 Mbit/s, because the owner sends them to two followers. That is longer than a lock
// lasts. No writer knows the speed of the links, so it learns from the time that its own commits take.
package inflight
