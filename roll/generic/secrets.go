package generic

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"

	"tidal/roll"
)

// secrets holds the names of environment variables whose values must not appear in the plan, in the
// journal or on the terminal. Commands inherit these variables. A URL or a list of arguments can
// refer to one as ${NAME}.
type secrets []string

func (s secrets) checkNames() error {
	for _, name := range s {
		if !isVariableName(name) {
			// The entry is not printed: it may be the secret itself.
			return errors.New("has an entry that is not the name of an environment variable")
		}
	}
	return nil
}

// CheckSecrets fails if the environment lacks a secret of the cluster.
func (c *Config) CheckSecrets() error {
	for _, name := range c.secrets {
		if os.Getenv(name) == "" {
			return fmt.Errorf("cluster %s needs the secret %s, and that environment variable is not set", c.Name, name)
		}
	}
	return nil
}

// replace replaces each ${NAME} with the result of value.
func (s secrets) replace(text string, value func(name string) string) string {
	var pairs []string
	for _, name := range s {
		pairs = append(pairs, "${"+name+"}", value(name))
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

func (s secrets) inArgument(text string) string { return s.replace(text, os.Getenv) }

func (s secrets) inURL(text string) string {
	return s.replace(text, func(name string) string { return escaped(os.Getenv(name)) })
}

// escaped encodes a text for any part of a URL.
func escaped(text string) string { return strings.ReplaceAll(url.QueryEscape(text), "+", "%20") }

// hide replaces the value of each secret in text with ${NAME}. Call it before truncating a text,
// because it does not recognise a secret that is cut off.
func (s secrets) hide(text string) string {
	var forms [][2]string
	for _, name := range s {
		if value := os.Getenv(name); strings.TrimSpace(value) != "" {
			forms = append(forms, [2]string{strings.TrimSpace(value), name}, [2]string{escaped(value), name})
		}
	}
	// Longer secrets are replaced first, because one secret may be a prefix of another.
	slices.SortStableFunc(forms, func(a, b [2]string) int { return cmp.Compare(len(b[0]), len(a[0])) })
	var pairs []string
	for _, f := range forms {
		pairs = append(pairs, f[0], "${"+f[1]+"}")
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

// HideSecrets removes the cluster's secrets from the output of a failed command, and returns err.
func (c *Config) HideSecrets(err error) error {
	if failed, ok := errors.AsType[*roll.CommandError](err); ok {
		failed.Output = c.secrets.hide(failed.Output)
	}
	return err
}
