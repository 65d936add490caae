package machine

import "testing"

func TestSupportedSystemsAreRecognisedAmongListeners(t *testing.T) {
	for line, want := range map[string]string{
		"0100007F 2379 boot store.service etcd":                  "etcd",
		"00000000 8008 boot patroni@15-main.service python3":     "patroni",
		"00000000 8008 hand - patroni":                           "patroni",
		"00000000 4222 boot nats.service nats-server":            "nats",
		"00000000 6379 boot redis.service redis-server":          "valkey",
		"00000000 8433 boot tidal.socket -":                      "tidal",
		"0100007F 6379 boot valkey.service valkey-server":        "",
		"00000000 9434 boot tidal-archive.service tidal":         "",
		"00000000 9547 boot patroni-exporter.service exporter":   "",
		"00000000 5432 boot postgresql@15-main.service postgres": "",
	} {
		all, err := parseListeners("random 32768 60999\n" + line)
		if err != nil {
			t.Fatal(err)
		}
		if got := all[0].system(); got != want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}
