package config_test

import (
	"reflect"
	"testing"

	"github.com/pelletier/go-toml/v2"

	"tidal/node/config"
)

func TestWrittenFileReadsBackWithAnyPath(t *testing.T) {
	founder, joiner := config.Default(), config.Default()
	founder.Node.Data = "/a \"b\" \\ \a\x7f\n é"
	founder.Disk.Reserve, founder.Disk.Cache, founder.Node.DrainDelay = "64MiB", "1GiB", "9s"
	founder.Metrics.Listen, founder.Etcd.ProgressInterval = "127.0.0.1:9433", "5s"
	founder.Cluster.Members = map[string]string{"a": "https://a:8433", "b": "https://b:8433"}
	joiner.Cluster.Join = []string{"https://a:8433", "https://b:8433"}
	joiner.TLS.Dir = "/tls"
	for _, want := range []config.Config{founder, joiner} {
		got, text := config.Default(), config.NodeFileText(&want)
		if err := toml.Unmarshal([]byte(text), &got); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v and %v from\n%s", got, err, text)
		}
	}
}
