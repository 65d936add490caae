package systems

import (
	"slices"
	"strings"
)

// These values of a recipe name the logins of the applications. Each is a list.
const (
	ValueClientUser  = "client_user"
	ValueClientCert  = "client_cert"
	ValueClientKey   = "client_key"
	ValueClientCreds = "client_creds"
)

// ParseList reads a value whose entries are separated by commas. An entry may be empty, so that the later ones keep their
// places.
func ParseList(text string) []string {
	if strings.TrimSpace(text) == "" {
		return nil
	}

	var entries []string
	for entry := range strings.SplitSeq(text, ",") {
		entries = append(entries, strings.TrimSpace(entry))
	}
	return entries
}

// VariableClientPassword has the password of the applications.
const VariableClientPassword = "TIDAL_CLIENT_PASSWORD" //nolint:gosec // This is the name of a variable.

// NamesLogin reports whether the values of a recipe name a login of an application.
func NamesLogin[Value any](values map[string]Value) bool {
	return slices.ContainsFunc([]string{ValueClientUser, ValueClientCert, ValueClientCreds}, func(key string) bool {
		_, isSet := values[key]
		return isSet
	})
}

// ListsFiles reports whether the entries of a value are paths on the operator's machine.
func ListsFiles(key string) bool {
	return key == ValueClientCert || key == ValueClientKey || key == ValueClientCreds
}
