package inputs

import (
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"
)

// ParseYAML returns the settings of a file in YAML or JSON, with dots between the levels. A list counts as one value, and
// so does a file that cannot be parsed.
func ParseYAML(text string) map[string]string {
	settings := map[string]string{}

	var document yaml.Node
	if err := yaml.Unmarshal([]byte(text), &document); err != nil {
		AddSetting(settings, Unnamed, text)
		return settings
	}

	for _, root := range document.Content {
		addYAML(settings, Unnamed, root)
	}
	return settings
}

func addYAML(settings map[string]string, name string, node *yaml.Node) {
	if node.Kind != yaml.MappingNode {
		AddSetting(settings, name, valueOfYAML(node))
		return
	}

	// The content of a mapping has each key before its value.
	for i := 0; i+1 < len(node.Content); i += 2 {
		addYAML(settings, strings.TrimPrefix(name+"."+node.Content[i].Value, "."), node.Content[i+1])
	}
}

// valueOfYAML disregards comments, quotes and layout. It does not follow an alias, whose anchor is compared where it stands.
func valueOfYAML(node *yaml.Node) string {
	if len(node.Content) == 0 {
		return node.Value
	}

	var parts []string
	for _, part := range node.Content {
		value := valueOfYAML(part)
		parts = append(parts, fmt.Sprintf("%d:%s", len(value), value))
	}
	return strings.Join(parts, ",")
}
