package nats

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const (
	sampleConfig = `# A comment
port: 4222; host = 127.0.0.1
"server_name" 'a<b>'  // another
max_payload: 2MB, max_pending 64M
debug: off
LIMIT: 10
listen_like: 0.0.0.0:4222
ratio = 1.50
write_deadline: 10s
ping_interval: "2m"
cluster {
  routes = [
    nats://u:p@a:6222 # first
    "nats://b:6222\t",
  ]
  include ./sub/cluster.conf
}
accounts: { A: { users: [ {user: a, password: $2a$11$abc}, {user: b, password: $PASSWORD} ] }, B {} }
max_connections: $LIMIT
numbers: [1, -2, 3k, 4 ]
`
	sampleInclude = "name: one\npool_size: -1\n"

	// sampleDigest is what ParseFileWithChecksDigest of nats-server 2.15 returns for these files.
	sampleDigest = "sha256:247d3d2c853b2bdd427a62e6cb614248e7e7471692dc70a13ae45a6999ba4ba4"
)

func readSample(text string) (*configValue, []string, error) {
	texts := map[string]string{"/etc/nats.conf": text, "/etc/sub/cluster.conf": sampleInclude}
	return readConfig("/etc/nats.conf", func(file string) string { return texts[file] }, map[string]string{"PASSWORD": `"p w"`})
}

func TestConfigurationHasTheDigestOfTheServer(t *testing.T) {
	config, files, err := readSample(sampleConfig)
	if err != nil || len(files) != 2 || config.digest() != sampleDigest {
		t.Fatalf("%v, %q: %s", err, files, config.encoded())
	}
}

func TestDigestProvesThatOnlyALimitWasEdited(t *testing.T) {
	loaded := loadedConfig{Digest: sampleDigest, MaxPayload: 2 << 20, MaxControlLine: 4096}
	for text, isExplained := range map[string]bool{
		strings.Replace(sampleConfig, "2MB", "4MB", 1):                        true,
		sampleConfig + "max_control_line: 8k\nmax_payload: 1MB\n":             true,
		strings.NewReplacer("2MB", "4MB", "abc", "xyz").Replace(sampleConfig): false,
	} {
		config, _, err := readSample(text)
		if err != nil || loaded.isLoadedWithout(config, edited(config, &loaded)) != isExplained {
			t.Errorf("%v: want %t for\n%s", err, isExplained, text)
		}
	}
}

func edited(config *configValue, loaded *loadedConfig) []string {
	return slices.DeleteFunc([]string{"max_payload", "max_control_line"}, func(name string) bool {
		return config.fields[name] == nil || config.fields[name].scalar == strconv.FormatInt(loaded.limits()[name], 10)
	})
}

func FuzzConfigurationEncodesAsJSON(f *testing.F) {
	f.Add(sampleConfig)
	f.Add("include nats.conf\ninclude nats.conf\na: [1]\nb: [$a, $a]\n")
	f.Fuzz(func(t *testing.T, text string) {
		if config, _, err := readSample(text); err == nil && !json.Valid([]byte(config.encoded())) {
			t.Errorf("%s", config.encoded())
		}
	})
}
