package config

import "tidal/node/api"

// Quote returns a text as a string of TOML, in the double quotes that the manual shows. Every string of JSON is one, as
// long as DEL is escaped too. The TOML library would choose single quotes.
func Quote(text string) string { return string(api.AppendJSON(nil, text)) }
