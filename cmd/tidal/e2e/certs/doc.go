// Package certs tests with real processes that certificates are renewed, rotated and revoked under load.
package certs
