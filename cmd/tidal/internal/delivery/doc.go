// Package delivery renews, rotates and checks the certificates of another system, such as etcd.
//
// The operator's folder of certificates is the wanted state. Each command first changes that
// folder. It then compares each node with it, by reading the node's files and by handshakes, and
// starts a roll over the nodes that differ. A command can therefore be repeated at any point.
//
// Progress is kept in three places. The roll's journal has the lock and each node's step. A node
// keeps its former files until it is seen to serve the new ones; see node.sh. The folder has the
// phase of a rotation, which also records what the operator has confirmed.
package delivery
