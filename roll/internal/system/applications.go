package system

import (
	"cmp"
	"context"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"tidal/roll/internal/facts"
	"tidal/roll/profile/systems"
)

// This file has what the profiles share in order to use a node as the applications do.

// These are the kinds of the facts that such a use finds.
const (
	KindLogins = "logins of the applications"
	// KindDatabases is for what a node lists by itself. Other facts tell whether that list is complete, so an entry that is
	// no longer tried is no loss.
	KindDatabases = "databases and tablespaces in use"
)

// Inspectable is implemented by a Cluster that tells more of its nodes than their facts. Its methods change nothing.
type Inspectable interface {
	// Settings reads the pages that hold a node's settings. The first one has the version of the system.
	Settings(ctx context.Context, node string) []facts.Page
	// UseAsApplications logs in at that very node with each of Recipe.Logins, and adds an attempt for all that it tries.
	UseAsApplications(ctx context.Context, node string) facts.Set
	// Folders returns the folders in which a node keeps something. Each key continues the word "its", as in "data folder".
	Folders(ctx context.Context, node string) (map[string]string, error)
}

// Login is one way in which an application logs in. Each field may be empty.
type Login struct {
	User, Password string
	// Cert and Key are the paths of a client certificate. Without them, the login shows that of the recipe.
	Cert, Key string
	// Credentials is the path of a file with credentials for NATS.
	Credentials string
}

// Name returns the user, or else the name of the login's file.
func (l Login) Name() string {
	return cmp.Or(l.User, filepath.Base(cmp.Or(l.Credentials, l.Cert)))
}

// FactName names the fact that a node admits the login.
func (l Login) FactName() string { return "the login of " + l.Name() }

// PasswordVariable returns the variable for the password of one among several users, such as TIDAL_CLIENT_PASSWORD_SHOP.
func PasswordVariable(user string) string {
	return systems.VariableClientPassword + "_" + regexp.MustCompile(`[^A-Z0-9]`).ReplaceAllString(strings.ToUpper(user), "_")
}

// Logins returns the logins of the applications. Their values are lists, and entries in the same place belong together.
func (r *Recipe) Logins() []Login {
	values := r.Nodes[0].Values
	users := systems.ParseList(values[systems.ValueClientUser])
	certificates := systems.ParseList(values[systems.ValueClientCert])
	keys := systems.ParseList(values[systems.ValueClientKey])
	credentials := systems.ParseList(values[systems.ValueClientCreds])

	entryOf := func(list []string, place int) string {
		if place < len(list) {
			return list[place]
		}
		return ""
	}

	var logins []Login
	for i := range max(len(users), len(certificates), len(credentials)) {
		login := Login{User: entryOf(users, i), Cert: entryOf(certificates, i), Credentials: entryOf(credentials, i)}
		login.Key = cmp.Or(entryOf(keys, i), login.Cert) // One file may have both.
		if login.User != "" {
			login.Password = cmp.Or(r.Getenv(PasswordVariable(login.User)), r.Getenv(systems.VariableClientPassword))
		}
		logins = append(logins, login)
	}
	return logins
}

// FirstLackedUse returns something that the applications can do on a leader, and that fails on its successor. It uses the
// leader only if something has failed on the successor.
func (r *Recipe) FirstLackedUse(ofSuccessor facts.Set, useLeader func() facts.Set) (description string, isLacked bool) {
	if len(ofSuccessor.Failures) == 0 {
		return "", false
	}

	ofLeader := useLeader().Facts
	at := slices.IndexFunc(ofLeader, func(fact facts.Fact) bool { return ofSuccessor.Failures[fact.Name] != "" && !r.AcceptsLoss(fact) })
	if at < 0 {
		return "", false
	}
	return ofLeader[at].Name + " (" + ofSuccessor.Failures[ofLeader[at].Name] + ")", true
}

// LackedUseHint is the way on after a result of FirstLackedUse.
const LackedUseHint = "the applications would meet that after the handover, so mend it there; that node's log has the cause"
