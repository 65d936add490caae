package delivery

import "testing"

func FuzzParseInstalled(f *testing.F) {
	f.Add("\ntidal:leaf\n-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n\ntidal:bundle\n")
	f.Add("")
	f.Fuzz(func(t *testing.T, output string) {
		installed, err := parseInstalled(output)
		if err == nil && (len(installed.leaves) == 0 || len(installed.bundles) == 0) {
			t.Error("an incomplete answer was accepted")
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
