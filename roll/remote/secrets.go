package remote

import (
	"cmp"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
)

// Secrets holds the names of environment variables whose values must not appear in a plan, in a journal or on a terminal.
type Secrets []string

const (
	// shortestUndeclaredSecret spares settings such as USE_TOKEN=true, whose values are ordinary words.
	shortestUndeclaredSecret = 6
	// shortestUnmistakableSecret is the length from which a command does not contain a secret by chance, as it may contain
	// the password "postgres".
	shortestUnmistakableSecret = 12
)

// WithThoseOfEnvironment adds the variables whose names say that they hold a secret, such as PGPASSWORD, VAULT_TOKEN and
// REDISCLI_AUTH. A command inherits them, whether or not the operator has declared them.
func (s Secrets) WithThoseOfEnvironment() Secrets {
	nameOfSecret := regexp.MustCompile(`(PASSWORD|PASSWD|TOKEN|SECRET|_AUTH|(SECRET|SECRET_ACCESS|API)_KEY)$`)

	all := slices.Clone(s)
	for _, variable := range os.Environ() {
		name, value, _ := strings.Cut(variable, "=")
		if nameOfSecret.MatchString(name) && len(value) >= shortestUndeclaredSecret {
			all = append(all, name)
		}
	}
	return all
}

// SpeltOutIn returns the name of a secret whose value stands in a command, or "".
func (s Secrets) SpeltOutIn(command string) string {
	for _, name := range s {
		value := strings.TrimSpace(os.Getenv(name))
		if len(value) >= shortestUnmistakableSecret && strings.Contains(command, value) {
			return name
		}
	}
	return ""
}

// secretForm is one way in which the value of a variable appears in a text.
type secretForm struct{ name, text string }

// forms returns the longest forms first, because one secret may be a prefix of another.
func (s Secrets) forms() []secretForm {
	var forms []secretForm
	for _, name := range s {
		if value := os.Getenv(name); strings.TrimSpace(value) != "" {
			forms = append(forms, secretForm{name, strings.TrimSpace(value)}, secretForm{name, EscapeForURL(value)})
		}
	}
	slices.SortStableFunc(forms, func(a, b secretForm) int { return cmp.Compare(len(b.text), len(a.text)) })
	return forms
}

// Hide replaces the value of each secret in text with ${NAME}. Call it before you shorten a text, because it does not
// recognise a secret that is cut off.
func (s Secrets) Hide(text string) string {
	var pairs []string
	for _, form := range s.forms() {
		pairs = append(pairs, form.text, "${"+form.name+"}")
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

// hideInEndOf is like Hide for a text that has lost its beginning, and may therefore begin with the rest of a secret.
func (s Secrets) hideInEndOf(text string) string {
	longestRest := 0
	for _, form := range s.forms() {
		for cut := range len(form.text) {
			if rest := form.text[cut:]; strings.HasPrefix(text, rest) {
				longestRest = max(longestRest, len(rest))
			}
		}
	}
	return s.Hide(text[longestRest:])
}

// EscapeForURL encodes a text for any part of a URL.
func EscapeForURL(text string) string { return strings.ReplaceAll(url.QueryEscape(text), "+", "%20") }
