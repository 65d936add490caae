package delivery

import (
	"slices"
	"testing"
	"time"
)

func FuzzParseInstalled(f *testing.F) {
	f.Add("\ntidal:leaf\n-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n\ntidal:bundle\n")
	f.Add("\ntidal:key\nPRIVATE KEY\n\ntidal:clock 1\n\ntidal:unconfirmed\n\ntidal:untidy\n\ntidal:damage\n")
	f.Fuzz(func(t *testing.T, output string) {
		installed, err := parseInstalled(output, time.Now())
		for _, certificates := range slices.Concat(installed.chains, installed.bundles) {
			if err == nil && len(certificates) == 0 {
				t.Error("a file without a certificate was accepted")
			}
		}
	})
}

func FuzzParseProgress(f *testing.F) {
	f.Add([]byte(`{"format":1,"phase":"drop","outgoing":["ab"]}`))
	f.Add([]byte(`{"format":2}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		if progress, err := parseProgress(text); err == nil && progress.Format != progressFormat {
			t.Errorf("format %d was accepted", progress.Format)
		}
	})
}
