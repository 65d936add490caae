//go:build unix

package main

import (
	"testing"
	"testing/synctest"
)

func TestRenewalFailsIfNoNodeAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		for _, m := range s.machines {
			m.powerOff()
		}
		s.expect("certs renew --all", 4, "no node could be reached")
	})
}

func TestCheckOfAFolderFailsUntilTheNodesHaveItsBundle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.do("certs gen --dir DIR/other --cluster y --node a=192.0.2.1")
		s.do("certs bundle add DIR/other/ca/root.crt --dir DIR/certs")
		s.expect("certs check DIR/certs", 10, "node a lacks its newest files")

		s.do("certs renew")
		s.do("certs check DIR/certs")
	})
}
