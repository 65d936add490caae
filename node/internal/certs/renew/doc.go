// Package renew keeps the automatic certificate of a node or a client valid: it redeems a token, follows the trust
// record, and replaces the certificate in its folder.
//
// A trust record is signed by a root and a certificate is useless without its key. Renewal therefore needs neither a
// valid certificate nor a server that the holder already trusts, and works the same after expiry or a missed rotation.
//
// The Go client imports this package, so it uses no other module.
package renew
