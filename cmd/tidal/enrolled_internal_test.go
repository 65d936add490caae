//go:build unix

package main

import (
	"regexp"
	"testing"
	"testing/synctest"
)

// This file holds the tests of the guards that `certs revoke` has for enrolled keys.

// enrolledID returns the id that `certs enrolled` lists for a node or client.
func (s *site) enrolledID(holder string) string {
	s.Helper()
	pattern := `(?m)^` + holder + ` +\S+ +([0-9a-f]{8,})`
	return regexp.MustCompile(pattern).FindStringSubmatch(s.expect("certs enrolled", 0, pattern))[1]
}

// Both flags promise to spare the key, so ignoring them would cut the client off for good.
func TestEnrolledKeyIsNotRevokedWithAFlagThatSparesKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.do("certs auto on")
		token := lastWord(s.expect("certs token client job=reader", 0, ""))
		s.do("certs enrol " + token + " --dir DIR/job")

		for _, flag := range []string{"--replaced", "--serial-only"} {
			s.expect("certs revoke "+s.enrolledID("job")+" "+flag, 2, "takes neither")
		}
		s.do("rows list orders" + withCertificateOf("job"))
	})
}

func TestKeyOfANodeNeedsAConfirmationAlsoWithoutATerminal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.do("certs auto on")
		id := s.enrolledID("node/c")

		s.expect("certs revoke "+id, 7, "(?s)the node is cut off.*not confirmed")
		s.expect("certs revoke "+id+" --yes", 0, "the enrolled key "+id+" of node c is revoked")
	})
}

func TestRevokingTheLastIssuerByNameWarnsAndIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.do("certs auto on")
		s.do("certs issuer remove a")
		s.do("certs issuer remove b")

		s.expect("certs revoke node/c --force", 7, "(?s)warning: no other issuer is live.*no issuer of certificates would remain")
	})
}
