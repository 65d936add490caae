// Package delivery renews, rotates and checks the certificates of another system, such as etcd.
//
// The operator's folder is the wanted state. It holds either an authority of tidal's with all that it has
// issued, or the certificates that the recipe's command tls.sign has signed and that await their delivery.
// Each command first changes that folder. It then compares each node and client with it, by reading their
// files and by handshakes. The clients that differ get their files, and the nodes that differ get a roll.
// A command can therefore be repeated at any point.
//
// Progress is kept in three places. The roll's journal has the lock and each node's step. A machine
// keeps its former files until the new ones are seen to work; see node.sh. The folder has the phase of a
// rotation, and whatever the operator has confirmed.
package delivery
