//go:build unix

package life_test

import (
	"fmt"
	"net"
	"path/filepath"
	"strings"

	"tidal/node/kit/fault"
	"tidal/roll/provision"
)

// This file holds the planned changes.

const maxMachines = 5

func (w *world) renew() {
	w.do("certs", "renew", "--all", "--dir", w.dir(), "--cluster", clusterName)
}

func (w *world) rotate() {
	var down *machine
	if len(w.machines) > 2 && w.chance(3) {
		down = pick(w, w.machines)
		down.stop()
		w.awaitDown(down)
	}
	w.completeRotation()
	if down != nil {
		down.start()
	}
}

// completeRotation runs a rotation, and does what it asks for whenever it pauses. It must cut no client off meanwhile.
func (w *world) completeRotation(flags ...string) {
	w.t.Helper()
	const pauses = 4
	args := append([]string{"certs", "rotate", "--timeout", "40s"}, flags...)
	for range pauses {
		o := w.tidal(args...)
		if o.err == nil {
			return
		}
		if fault.CodeOf(o.err) != fault.Paused {
			w.t.Fatalf("the rotation fails: %s", o.said)
		}
		for _, a := range w.apps {
			w.unblock(a, o.err.Error())
		}
		if strings.Contains(o.err.Error(), "go on with --force") {
			args = append(args, "--force")
		}
	}
	w.t.Fatalf("the rotation still pauses after %d runs", pauses)
}

func (w *world) unblock(a *application, obstacles string) {
	w.t.Helper()
	if err := a.read(w.runningMachine()); err != nil {
		w.t.Fatalf("the paused rotation has cut off client %s: %v", a.name, err)
	}
	switch {
	case strings.Contains(obstacles, "client "+a.name+" trusts only the lost root"):
		w.replaceKey(a)
	case strings.Contains(obstacles, "client "+a.name+" "):
		a.restart()
	}
}

func (w *world) addApplication() {
	name := fmt.Sprint("app", w.random.Uint32())
	a := &application{w: w, name: name, dir: filepath.Join(w.t.TempDir(), name), renewal: renewal(len(w.apps) % renewalKinds)}
	w.apps = append(w.apps, a)
	a.enrol()
}

func (w *world) replaceKey(a *application) {
	old := copyKey("the key that a token has replaced for "+a.name, a.dir)
	a.enrol()
	w.keepOut(old)
}

func (w *world) newToken() { w.replaceKey(pick(w, w.apps)) }

// forget ends an application, and enrols another of its kind.
func (w *world) forget() {
	a := pick(w, w.apps)
	a.stop()
	key := copyKey("the key of the forgotten client "+a.name, a.dir)
	w.do("certs", "revoke", "client/"+a.name)
	w.keepOut(key)
	a.name += "x"
	a.dir += "x"
	a.enrol()
}

// membersChanged tells the operator's file and the applications of the members' addresses.
func (w *world) membersChanged() {
	w.updateContext()
	for _, a := range w.apps {
		switch a.renewal {
		case atStartOnly: // it keeps what it has loaded
			a.stop()
			w.await("renew "+a.name+" at a new address", func() error {
				o := w.tidal("certs", "enrol", "--dir", a.dir)
				if strings.Contains(o.said, "--via") {
					o = w.tidal("certs", "enrol", "--dir", a.dir, "--via", w.runningMachine().url())
				}
				return o.err
			})
			a.poll(a.loaded, w.endpoints())
		case byItself:
			a.restart()
		case beforeUse:
		}
	}
}

func (w *world) addNode() {
	if len(w.machines) < maxMachines {
		w.add(w.newMachine())
		w.membersChanged()
	}
}

func (w *world) removeNode() {
	m := pick(w, w.machines)
	key := copyKey("the key of the removed node "+m.id, m.tlsDir())
	if _, done := w.try("node", "remove", "--yes", m.id); done {
		w.dropMachine(m)
		w.membersChanged()
		w.keepOut(key)
	}
}

func (w *world) changeIssuer() {
	if m := pick(w, w.machines); w.chance(3) {
		w.do("certs", "issuer", "add", "--dir", w.dir(), m.id)
	} else {
		w.try("certs", "issuer", "remove", m.id)
	}
}

func (w *world) addName() { w.do("certs", "names", "add", w.newHost()) }

// move gives a stopped machine another address, in all files that have it.
func (w *world) move(m *machine, host string) {
	old, next := net.JoinHostPort(m.host, provision.Port), net.JoinHostPort(host, provision.Port)
	for _, other := range w.machines {
		other.write(other.configFile(), strings.ReplaceAll(other.read(other.configFile()), old, next))
	}
	m.host = host
}

// changeAddresses moves some nodes in turn, each with a token or without.
func (w *world) changeAddresses() {
	withTokens := !w.chance(3)
	for _, m := range w.machines[w.random.IntN(2):] {
		w.changeAddress(m, withTokens)
		w.membersChanged()
		w.checkWhole()
	}
}

func (w *world) changeAddress(m *machine, withToken bool) {
	m.stop()
	defer m.start()
	host := w.newHost()
	if !withToken {
		w.move(m, host)
		return
	}
	w.awaitDown(m)
	old := copyKey("the key that a token has replaced for node "+m.id, m.tlsDir())
	token, given := w.try("certs", "token", "node", m.id+"="+host)
	if !given {
		return
	}
	w.move(m, host)
	if err := m.join(token.stdout); err != nil {
		w.t.Fatalf("the token of node %s is spent in vain: %v", m.id, err)
	}
	w.keepOut(old)
}

func (w *world) changeAllAddresses() {
	w.switchOff()
	for _, m := range w.machines {
		w.move(m, w.newHost())
	}
	w.updateContext()
	w.switchOn()
	for _, a := range w.apps {
		w.do("certs", "enrol", "--dir", a.dir, "--via", w.machines[0].url())
		a.restart()
	}
}

// switchOn starts the nodes, and waits until they serve.
func (w *world) switchOn() {
	w.t.Helper()
	for _, m := range w.machines {
		m.start()
	}
	cl, _ := w.admin()
	defer cl.Close()
	w.await("the cluster does not return", func() error { return w.serves(cl) })
}
