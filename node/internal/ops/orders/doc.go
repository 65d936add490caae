// Package orders carries out an operator's orders to a node: drain, undrain, restart, reload the certificates, and
// take a binary. It passes orders for other nodes on to them.
package orders
