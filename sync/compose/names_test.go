package compose

import "testing"

func TestNamesThatDifferOnlyByCaseAreBothMounted(t *testing.T) {
	b := load(t, Options{Source: "shop", Root: writeTree(t, map[string]string{
		"compose.yaml": "services: {web: {image: a, volumes: [./www:/www:ro]}}", "www/images/a": "old", "www/Images/b": "new",
	})})
	if len(b.Problems) > 0 || len(b.Blobs) != 3 { // the two files and their listing
		t.Errorf("%d blobs, and the problems %v", len(b.Blobs), b.Problems)
	}
}
