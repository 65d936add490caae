//go:build unix

package main

import (
	"regexp"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestBenchVerifyFindsFailedWritesAndLostRows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.expect("bench --verify --reads 10", 2, "does not go with --reads")
		for _, tc := range []struct {
			meanwhile string // runs in the middle of the writes
			code      int
			verdict   string
		}{
			{"rows put TABLE foreign value", 0, `verified: 0 of 20 writes failed, and every acknowledged row is there`},
			{"rows remove TABLE k00000000", 1, `0 of 20 writes failed, and 1 of 20 acknowledged rows are missing`},
			{"rows put TABLE k00000002 other", 1, `0 of 20 writes failed, and 1 of 20 acknowledged rows are missing`},
			{"tables read-only TABLE on", 1, ` [1-9] of 20 writes failed, and 0 of 1\d acknowledged rows are missing`},
		} {
			var bench sync.WaitGroup
			bench.Go(func() {
				code, out := s.tidal("bench --verify --clients 2 --tables 2 --rate 5 --duration 4s")
				if code != tc.code || !regexp.MustCompile(tc.verdict).MatchString(out) {
					t.Errorf("with %s: exit code %d, want %d and %q:\n%s", tc.meanwhile, code, tc.code, tc.verdict, out)
				}
			})
			s.pass(2 * time.Second)
			table := regexp.MustCompile(`bench-\w+-0`).FindString(s.expect("tables list", 0, "bench-"))
			s.do(strings.Replace(tc.meanwhile, "TABLE", table, 1))
			bench.Wait()
		}
	})
}
