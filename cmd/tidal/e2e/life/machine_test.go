//go:build unix

package life_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"tidal/node"
	"tidal/node/config"
	"tidal/node/kit/sleep"
	"tidal/pki"
	"tidal/roll/provision"
)

// restartDelay is the pause of the package's unit before it starts a node that has failed.
const restartDelay = 2 * time.Second

// machine is a server with the package. Its folders etc and volume stand for /etc/tidal and /var/lib/tidal.
type machine struct {
	w        *world
	id, host string
	dir      string

	powerOff context.CancelFunc // nil while its service is stopped
	stopped  chan struct{}
}

func (m *machine) path(names ...string) string {
	return filepath.Join(append([]string{m.dir}, names...)...)
}
func (m *machine) configFile() string { return m.path("etc", "tidal.toml") }
func (m *machine) tlsDir() string     { return m.path("volume", "tls") }
func (m *machine) url() string        { return "https://" + net.JoinHostPort(m.host, provision.Port) }

func (m *machine) read(path string) string {
	text, _ := os.ReadFile(path)
	return string(text)
}

func (m *machine) write(path, text string) {
	check(os.MkdirAll(filepath.Dir(path), 0o700))
	check(os.WriteFile(path, []byte(text), 0o600))
}

// start runs the node as the package's unit does.
func (m *machine) start() {
	if m.powerOff != nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	stopped, host := make(chan struct{}), m.host
	m.powerOff, m.stopped = cancel, stopped
	go func() {
		defer close(stopped)
		for ctx.Err() == nil {
			err := m.run(ctx, host)
			if ctx.Err() == nil {
				m.w.logf("node %s has ended: %v", m.id, err)
			}
			if errors.Is(err, node.ErrSetup) {
				return
			}
			sleep.For(ctx, restartDelay)
		}
	}()
}

func (m *machine) run(ctx context.Context, host string) error {
	loaded, err := config.Load(config.Sources{File: m.configFile()})
	if err != nil {
		return errors.Join(err, node.ErrSetup)
	}
	c := loaded.Config
	c.Disk, c.Node.DrainDelay = config.Disk{Ballast: "1MiB", Reserve: "16MiB", Cache: "8MiB"}, "0s"
	return node.Run(context.WithoutCancel(ctx), ctx.Done(), node.Options{
		Config: c, Version: "test", Levels: m.w.levels, Dial: m.w.net.DialFrom(host),
		Log: slog.New(slog.NewTextHandler(m.w.log, nil)).With("at", m.id),
		Listen: func(context.Context, string, string) (net.Listener, error) {
			return m.w.net.Listen(net.JoinHostPort(host, provision.Port)), nil
		},
	})
}

func (m *machine) stop() {
	if m.powerOff != nil {
		m.powerOff()
		<-m.stopped
		m.powerOff = nil
	}
}

func (m *machine) loseVolume() {
	m.stop()
	check(os.RemoveAll(m.path("volume")))
}

// local turns the paths of the package into those of the machine, and packaged back.
func (m *machine) local(text string) string {
	return strings.NewReplacer("/etc/tidal", m.path("etc"), "/var/lib/tidal", m.path("volume")).Replace(text)
}

func (m *machine) packaged(text string) string {
	return strings.NewReplacer(m.path("etc"), "/etc/tidal", m.path("volume"), "/var/lib/tidal").Replace(text)
}

var (
	writesFile    = regexp.MustCompile(`(?s)file='?([^'\n]+)'?\n.*?printf (?:%s|'\\n%s') '(.*?)' (>>?)"`)
	firstArgument = regexp.MustCompile(`(?:-e|printf %s) '?([^' ]+)`)
)

// perform does what a script of the installer does. It knows scripts by their tasks; `make verify PART=deploy` runs them.
func (m *machine) perform(task, script string) (string, error) {
	script = m.local(script)
	switch task {
	case "look at the machine":
		return m.facts(), nil
	case "write its configuration", "install its certificate", "add the new root":
		for _, file := range writesFile.FindAllStringSubmatch(script, -1) {
			text := strings.ReplaceAll(file[2], `'\''`, "'")
			if file[3] == ">>" {
				text = m.read(file[1]) + text
			}
			m.write(file[1], text)
		}
	case "read its roots", "read its added roots":
		return m.read(firstArgument.FindStringSubmatch(script)[1]), nil
	case "create its key":
		work := m.w.t.TempDir()
		must(pki.MakeRequest(m.w.t.Context(), work, pki.Plan{Cluster: clusterName, Nodes: []pki.Node{{ID: m.id, Names: []string{m.host}}}}, time.Now()))
		m.write(m.path("etc", "tls.key"), m.read(pki.NodeFiles(work, m.id).Key))
		return m.read(filepath.Join(work, "nodes", m.id, "tls.csr")), nil
	case "get its certificate":
		return "", m.join(firstArgument.FindStringSubmatch(script)[1])
	case "start its service":
		m.start()
	case "stop its service":
		m.stop()
	case "check its files", "read its log":
	default:
		return "", fmt.Errorf("an unknown task: %s", task)
	}
	return "", nil
}

func (m *machine) join(token string) error {
	return m.w.tidal("join", "--config", m.configFile(), "--data", m.path("volume", "data"), token).err
}

func (m *machine) facts() string {
	facts := "\n=== release\n" + fmt.Sprintf(`{"version":"test","levels":{"min":%d,"max":%d}}`, m.w.levels.Min, m.w.levels.Max)
	if m.powerOff != nil {
		facts += "\n=== running\n"
	}
	if _, err := os.Stat(m.path("volume", "data", "db")); err == nil {
		facts += "\n=== data\n"
	}
	if _, err := os.Stat(m.tlsDir()); err == nil {
		facts += "\n=== automatic\n"
	}
	return facts + "\n=== bundle\n" + m.read(m.path("etc", "bundle.crt")) + "\n=== config\n" + m.packaged(m.read(m.configFile()))
}
