package provision_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/config"
	"tidal/pki"
	"tidal/roll/provision"
)

const startTime = 7 * time.Second // of a node

var errLinkBroke = errors.New("the link broke")

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// machine is a host with the package. Its node has the id that follows "node-" in its name.
type machine struct {
	id, dir   string // dir stands for /etc/tidal
	noPackage bool
	unknown   string // a name that it cannot resolve
	broken    bool   // its node starts, and never serves
	enrolled  bool
	checked   bool
	started   time.Time
}

func (m *machine) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(m.dir, name))
	return string(text)
}

func (m *machine) files() pki.Files {
	return pki.Files{CA: filepath.Join(m.dir, "bundle.crt"), Cert: filepath.Join(m.dir, "tls.crt"), Key: pki.NodeFiles(m.dir, m.id).Key}
}

func (m *machine) serves() bool {
	return !m.started.IsZero() && !m.broken && time.Since(m.started) >= startTime
}

// site is some machines, and the cluster of their nodes. It knows scripts by their tasks; `make verify PART=deploy` runs them.
type site struct {
	provision.Cluster // the other methods are not called

	t         *testing.T
	home      string // of the operator
	automatic bool

	mu       sync.Mutex
	machines []*machine
	tasks    []string
	// The script with the number breakAt fails, before its effect if that number is odd. Each script counts twice.
	moments, breakAt int
}

func newSite(t *testing.T) *site {
	t.Helper()
	s := &site{t: t, home: t.TempDir()}
	for _, id := range []string{"a", "b", "c", "d"} {
		s.machines = append(s.machines, &machine{id: id, dir: t.TempDir()})
	}
	return s
}

func (s *site) founders() []*machine { return s.machines[:3] }

func (s *site) run(_ context.Context, script provision.Script) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.moments++
	if s.moments == s.breakAt {
		return "", errLinkBroke
	}
	m := s.machines[script.Login[len("node-")]-'a']
	_, task, _ := strings.Cut(script.Task, "): ")
	s.tasks = append(s.tasks, task)
	output, err := s.perform(m, task, script.Text)
	s.moments++
	if s.moments == s.breakAt {
		return "", errLinkBroke
	}
	return output, err
}

var putFile = regexp.MustCompile(`(?s)file=/etc/tidal/(\S+)\nprintf %s '(.*?)' >`)

func (s *site) perform(m *machine, task, script string) (string, error) {
	switch task {
	case "look at the machine":
		return m.facts(), nil
	case "resolve the nodes' names":
		return m.unknown, nil
	case "read its log":
		return "the log of " + m.id, nil
	case "start its service":
		s.start(m)
		return "", nil
	}
	if !m.started.IsZero() {
		s.t.Errorf("node %s runs, and a script is to %s", m.id, task)
	}
	switch task {
	case "write its configuration", "install its certificate":
		for _, file := range putFile.FindAllStringSubmatch(script, -1) {
			must(0, os.WriteFile(filepath.Join(m.dir, file[1]), []byte(strings.ReplaceAll(file[2], `'\''`, "'")), 0o600))
		}
	case "create its key":
		plan := pki.Plan{Cluster: "prod", Nodes: []pki.Node{{ID: m.id, Names: []string{"node-" + m.id}}}, Overwrite: true}
		must(pki.MakeRequest(s.t.Context(), m.dir, plan, time.Now()))
		return m.read(filepath.Join("nodes", m.id, "tls.csr")), nil
	case "get its certificate":
		m.enrolled = strings.Contains(script, "token for spiffe://prod/node/"+m.id)
	case "check its files":
		err := m.check()
		m.checked = err == nil
		return "", err
	default:
		s.t.Errorf("an unknown task: %s", task)
	}
	return "", nil
}

func (s *site) start(m *machine) {
	for _, other := range append(s.founders()[:3:3], m) {
		if !other.checked {
			s.t.Errorf("node %s starts before the files of node %s have been checked", m.id, other.id)
		}
	}
	if m.started.IsZero() {
		m.started = time.Now()
	}
}

func (m *machine) facts() string {
	if m.noPackage {
		return ""
	}
	facts := "\n=== release\n" + `{"version":"v0.8.0","levels":{"min":1,"max":3}}`
	if !m.started.IsZero() {
		facts += "\n=== running\n\n=== data\n"
	}
	if m.enrolled {
		facts += "\n=== automatic\n"
	}
	return facts + "\n=== bundle\n" + m.read("bundle.crt") + "\n=== config\n" + m.read("tidal.toml")
}

// check does what tidal config check does.
func (m *machine) check() error {
	loaded, err := config.Load(config.Sources{File: filepath.Join(m.dir, "tidal.toml")})
	switch {
	case err != nil:
		return err
	case loaded.Config.Node.ID != m.id:
		return fmt.Errorf("the configuration is for node %s", loaded.Config.Node.ID)
	case !m.enrolled:
		if _, err = pki.LoadServer(m.files(), "prod", m.id, time.Now()); err != nil {
			return err
		}
	}
	return loaded.Validate()
}

func (s *site) Status(context.Context) (api.Status, error) {
	status := api.Status{Cluster: "prod"}
	for _, m := range s.founders() {
		if m.started.IsZero() {
			return status, nil
		}
	}
	status.ClusterID = api.ClusterID{1}
	for _, m := range s.machines {
		if m.serves() || (m.id != "d" && !m.started.IsZero()) {
			address := "https://node-" + m.id + ":8433"
			status.Members = append(status.Members, api.Member{Node: m.id, Address: address, Live: m.serves(), Lease: &api.Lease{Address: address}})
		}
	}
	return status, nil
}

func (s *site) FreshStatus(ctx context.Context) (api.Status, error) { return s.Status(ctx) }

func (s *site) Overview(ctx context.Context, _ api.TableQuery) (*api.Overview, error) {
	o := &api.Overview{Status: must(s.Status(ctx))}
	for _, m := range o.Status.Members {
		view := api.MemberView{Member: m, Why: "it is starting"}
		if m.Live {
			view.Local, view.State, view.Why = &api.LocalStatus{}, api.MemberServing, ""
		}
		o.Members = append(o.Members, view)
	}
	return o, nil
}

func (s *site) LocalStatus(context.Context, string) (api.LocalStatus, error) {
	root := must(pki.ReadCert(s.machines[0].files().CA))
	return api.LocalStatus{Certificates: &api.Certificates{Roots: []api.Root{{Fingerprint: pki.Fingerprint(root)}}}}, nil
}

func (s *site) Registry(context.Context) (api.Registry, error) {
	if s.automatic {
		r := api.Registry{Trust: &api.SignedTrust{}}
		for _, m := range s.machines {
			if m.id != "d" {
				r.Issuers = append(r.Issuers, api.Issuer{Node: m.id, State: api.IssuerActive})
			}
			if m.enrolled {
				r.Enrolled = append(r.Enrolled, api.Enrolment{Identity: "spiffe://prod/node/" + m.id, Key: m.id, Names: []string{"node-" + m.id}})
			}
		}
		return r, nil
	}
	return api.Registry{}, nil
}

func (*site) CreateToken(_ context.Context, o api.TokenOrder) (api.Token, error) {
	return api.Token{Token: "token for " + o.Identity}, nil
}

func (*site) Level(context.Context) (api.ClusterLevel, error)   { return api.ClusterLevel{Level: 3}, nil }
func (*site) Revoked(context.Context) ([]api.Revocation, error) { return nil, nil }
func (*site) Close()                                            {}
