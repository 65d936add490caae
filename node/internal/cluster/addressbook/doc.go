// Package addressbook keeps the addresses of other nodes that the metadata may lack.
//
// Each hello announces its sender's address. Members therefore find a node that has moved before
// it has a lease, and while the metadata has no leader. Addresses need no proof here: the transport
// verifies the remote node, so a wrong address only costs a connection attempt.
package addressbook
