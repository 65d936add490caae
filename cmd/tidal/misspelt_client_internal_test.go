package main

import (
	"testing"
	"testing/synctest"
)

func TestRevocationOfAMisspeltClientFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.expect("access revoke shpo --all", 1, "knows no such client")
		s.expect("access revoke shpo --table orders", 1, "knows no such client")
		s.expect("access revoke newcomer --all --force", 0, "reaches no table")
		s.expect("access revoke newcomer --all", 0, "nothing had to be changed")
	})
}
