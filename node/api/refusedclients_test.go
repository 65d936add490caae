package api_test

import (
	"strings"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/rules/finding"
)

func findingsOfKind(kind string, nodes ...*api.LocalStatus) (found []api.Finding) {
	overview := api.Overview{At: time.Now()}
	for _, n := range nodes {
		overview.Members = append(overview.Members, api.MemberView{Member: api.Member{Node: n.Node}, Local: n})
	}
	for _, f := range overview.Findings() {
		if f.Kind == kind {
			found = append(found, f)
		}
	}
	return found
}

func TestRefusalIsAFindingOnlyForAKnownClientThatIsNotMended(t *testing.T) {
	const app = "spiffe://prod/role/writer/app"
	accepted := func(serial, key string, secondsAgo int64) []api.Handshake {
		return []api.Handshake{{Identity: app, Serial: serial, Key: key, Ago: secondsAgo * 1000}}
	}
	once := api.RefusedHandshake{Identity: app, Serial: "old", Key: "key", Host: "192.0.2.7", Cause: "it is not valid", Ago: 30_000}
	repeated := func(persists bool, pause time.Duration, ago time.Duration) api.RefusedHandshake {
		refused := once
		refused.Persists = persists
		refused.LongestPause = pause.Milliseconds()
		refused.Ago = ago.Milliseconds()
		return refused
	}

	for name, tt := range map[string]struct {
		refused         api.RefusedHandshake
		here, elsewhere []api.Handshake
		isFinding       bool
	}{
		"known here":                          {once, accepted("old", "key", 600), nil, true},
		"known to another node":               {once, nil, accepted("old", "key", 600), true},
		"never seen":                          {once, nil, nil, false},
		"a stranger with the client's name":   {once, accepted("real", "another key", 600), nil, false},
		"a known key under another name":      {once, []api.Handshake{{Identity: app + "2", Key: "key", Ago: 600_000}}, nil, false},
		"mended here":                         {once, accepted("new", "key", 1), nil, false},
		"mended at another node":              {once, accepted("old", "key", 600), accepted("new", "new key", 1), false},
		"this node accepts it again":          {once, accepted("old", "key", 1), nil, false},
		"only another node accepts it":        {once, nil, accepted("old", "key", 1), true},
		"a single process that had retried":   {repeated(false, time.Minute, 30*time.Second), accepted("new", "key", 1), nil, false},
		"a process beside one that works":     {repeated(true, time.Minute, 90*time.Second), accepted("new", "key", 1), nil, true},
		"that process has stopped its tries":  {repeated(true, time.Second, 30*time.Second), accepted("new", "key", 1), nil, false},
		"a slow process has stopped them too": {repeated(true, 30*time.Minute, 4*time.Minute), accepted("new", "key", 1), nil, false},
	} {
		found := findingsOfKind(finding.ClientRefused,
			&api.LocalStatus{Node: "a", Handshakes: tt.here, RefusedHandshakes: []api.RefusedHandshake{tt.refused}},
			&api.LocalStatus{Node: "b", Handshakes: tt.elsewhere})
		if (len(found) == 1) != tt.isFinding {
			t.Errorf("%s: the findings are %+v", name, found)
		}
		for _, f := range found {
			if f.Planned || !strings.HasPrefix(f.Text, "client app at 192.0.2.7: its certificate is refused by node a, because it is not valid") {
				t.Errorf("%s: the finding is %+v", name, f)
			}
		}
	}
}

func TestOutdatedConfiguredFileIsAFindingThatNamesItsSource(t *testing.T) {
	for outdated, want := range map[string]string{api.SettingCert: "copy nodes/_shared/tls.crt ", api.SettingCA: "copy bundle.crt "} {
		certificates := &api.Certificates{Identity: "spiffe://prod/node/*"}
		for _, setting := range []string{api.SettingCert, api.SettingCA} {
			certificates.Configured = append(certificates.Configured, api.ConfiguredFile{Setting: setting, Path: "/etc/" + setting, Outdated: setting == outdated})
		}
		found := findingsOfKind(finding.CertFiles, &api.LocalStatus{Node: "a", Certificates: certificates})
		if len(found) != 1 || !strings.Contains(found[0].Text, "/etc/"+outdated) || !strings.Contains(found[0].Text, want) {
			t.Errorf("for %s, the findings are %+v", outdated, found)
		}
	}
}
