// Package foreign runs the servers of other systems, such as etcd, for the tests of e2e/interop. Package serverconfig
// builds their configurations.
package foreign
