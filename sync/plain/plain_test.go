package plain

import "testing"

func TestText(t *testing.T) {
	for file, want := range map[string]string{
		"":                           "",
		"a":                          "a",
		"\xff":                       "\xff",
		"\xef\xbb":                   "\xef\xbb",
		"\ufeffA=\xe4\r\n":           "A=\xe4\r\n",
		"\xff\xfeA\x00=\x00\xe4\x00": "A=ä",
		"\xfe\xff\x00A\x00=\x00\xe4": "A=ä",
		"\xff\xfeA\x00=":             "A\ufffd",
		"A\x00=\x00":                 "A\x00=\x00",
		"caf\xe9 \ufeff":             "caf\xe9 \ufeff",
	} {
		if got := Text(file); got != want {
			t.Errorf("Text(%q) = %q, want %q", file, got, want)
		}
	}
}
