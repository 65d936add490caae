// Package certs tests other projects' programs on tidal's certificates, and the renewal of their certificates under
// tidal's authority and under a team's own.
package certs
