// Package certs implements `tidal certs`: the commands for a directory of certificates, and
// for reload, revocation and rotation in a running cluster.
package certs
