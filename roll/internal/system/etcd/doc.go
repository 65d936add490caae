// Package etcd is the built-in profile for etcd. DESIGN.md lists the hazards that its rules cover.
package etcd
