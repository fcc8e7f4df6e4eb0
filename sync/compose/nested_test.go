package compose

import "testing"

func TestWrittenFileReachesTheWritableMountOfItsDirectory(t *testing.T) {
	b := load(t, Options{Source: "shop", Root: writeTree(t, map[string]string{
		"compose.yaml": "services: {admin: {image: a, volumes: [./conf/filter:/filter]}, mail: {image: a, volumes: [./conf:/etc/mail]}}",
		"conf/filter":  "none", "conf/main.conf": "x",
	})})
	nested := b.Stacks[0].Service("mail").Main().Nested
	if len(nested) != 1 || !nested[0].Checkout || nested[0].Source != "conf/filter" || nested[0].Target != "/etc/mail/filter" {
		t.Errorf("mail has the nested mounts %+v", nested)
	}
}
