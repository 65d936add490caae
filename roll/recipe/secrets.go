package recipe

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"tidal/roll/remote"
)

// secrets holds the names of environment variables whose values must not appear in the plan, in the
// journal or on the terminal. Commands inherit these variables. A URL can refer to one as ${NAME}.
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

// checkIsNoArgument refuses a list of arguments that refers to a secret, because other users of this machine can read the
// arguments of a process.
func (s secrets) checkIsNoArgument(t Template) error {
	if t.shell {
		return nil
	}

	for _, name := range s {
		if strings.Contains(strings.Join(t.words, " "), "${"+name+"}") {
			return fmt.Errorf("has the secret %s as an argument, which other users could read: let the program read that variable", name)
		}
	}
	return nil
}

func (s secrets) inURL(text string) string {
	return s.replace(text, func(name string) string { return remote.EscapeForURL(os.Getenv(name)) })
}

func (s secrets) hide(text string) string { return remote.Secrets(s).Hide(text) }
