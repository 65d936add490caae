package api_test

import (
	"testing"

	"tidal/node/api"
)

func TestHistorySettingIsBoundedAndHasOneSpelling(t *testing.T) {
	for in, want := range map[api.History]api.History{
		"manual": "manual", "1h": "1h", "60m": "1h", "90m": "1h30m", "20m": "20m", "601s": "10m1s", "1h10s": "1h0m10s", "8760h": "8760h", "7d": "168h",
		"": "", "10m": "", "10m0.5s": "", "-1h": "", "0": "", "8761h": "", "366d": "", "0.5d": "12h", "off": "",
	} {
		d, err := in.Retention()
		if (err != nil) != (want == "") || (err == nil && api.HistoryOf(d) != want) {
			t.Errorf("%q: got %s, %v, want %q", in, api.HistoryOf(d), err, want)
		}
	}
}
