package trust

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func token(t testing.TB, a *Authority, role Role) (Token, Record) {
	t.Helper()
	tok, rec, err := NewToken(role, a.Roots(), noon.Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	return tok, rec
}

func TestTokenComesBackFromPaper(t *testing.T) {
	a := authority(t, "c-1")
	for _, role := range []Role{RoleServer, RoleWorker} {
		tok, rec := token(t, a, role)
		word := tok.Word()
		if len(word) != tokenLength || strings.ContainsAny(word, " \t\n") {
			t.Errorf("%d characters: %s", len(word), word)
		}
		for _, typed := range []string{word, " " + word + "\n", strings.ToUpper(word)} {
			if back, err := ParseToken(typed); err != nil || back != tok {
				t.Errorf("%q: %v, %v", typed, back, err)
			}
		}
		text := string(must[[]byte](t)(json.Marshal(rec)))
		var back Record
		if err := json.Unmarshal([]byte(text), &back); err != nil || back != rec {
			t.Errorf("%s: %+v, %v", text, back, err)
		}
		if strings.Contains(text, encoding.EncodeToString(tok.secret[:])) {
			t.Error("the record holds the secret")
		}
	}
	if _, _, err := NewToken("boss", a.Roots(), noon); err == nil {
		t.Error("a token for the role boss")
	}
}

func TestTokenErrorsSayWhatIsWrong(t *testing.T) {
	tok, _ := token(t, authority(t, "c-1"), RoleWorker)
	word := tok.Word()
	reseal := func(body string) string { return body + "-" + checksum(body) }
	body := word[:tokenLength-8]
	for what, c := range map[string]struct{ word, want string }{
		"empty":           {"", "is empty"},
		"blank":           {" \n", "is empty"},
		"something else":  {"SWMTKN-1-abc", "expected the prefix gitopsd1-"},
		"no version":      {"gitopsd-worker", "expected the prefix"},
		"another version": {"gitopsd2-worker-x", "version 2 is not supported (expected version 1); install"},
		"cut off":         {word[:60], "is truncated (60 of 103 characters)"},
		"the head only":   {"gitopsd1-", "is truncated"},
		"twice":           {word + word, "is too long (206"},
		"a dash gone":     {strings.Replace(word, "-worker-", "-workera", 1), "checksum mismatch"},
		"another role":    {reseal(strings.Replace(body, "worker", "bosses", 1)), "checksum mismatch"},
		"other letters":   {reseal(strings.Replace(body, tok.Root.String(), strings.Repeat("1", 52), 1)), "checksum mismatch"},
		"spare bits":      {reseal(body[:len(body)-1] + "z"), "checksum mismatch"},
		"another secret":  {reseal(body[:len(body)-2] + "!!"), "checksum mismatch"},
	} {
		_, err := ParseToken(c.word)
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v", what, err)
		} else if len(c.word) > 90 && strings.Contains(err.Error(), c.word[70:90]) {
			t.Errorf("%s: the error quotes the token: %v", what, err)
		}
	}
}

// Two neighbours exchanged, or one character another: what people do.
func TestTokenFindsTypingErrors(t *testing.T) {
	tok, _ := token(t, authority(t, "c-1"), RoleWorker)
	word := tok.Word()
	rapid.Check(t, func(t *rapid.T) {
		b := []byte(word)
		i := rapid.IntRange(0, len(b)-2).Draw(t, "at")
		if rapid.Bool().Draw(t, "swap") {
			b[i], b[i+1] = b[i+1], b[i]
		} else {
			b[i] = rapid.SampledFrom([]byte("abcdefghijklmnopqrstuvwxyz0123456789-")).Draw(t, "letter")
		}
		if got, err := ParseToken(string(b)); err == nil && string(b) != word {
			t.Fatalf("%s was read as %v", b, got)
		}
	})
}

func TestCheckSaysWhyNot(t *testing.T) {
	a, other := authority(t, "c-1"), authority(t, "c-2")
	tok, rec := token(t, a, RoleWorker)
	foreign, _ := token(t, other, RoleWorker)
	stranger, _ := token(t, a, RoleWorker)
	mine, theirs := Fingerprint{1}, Fingerprint{2}
	used := rec
	used.UsedBy, used.UsedKey, used.UsedAt = "n-7", mine, noon
	rotated := must[*Authority](t)(a.Rotate(noon))
	for _, c := range []struct {
		name  string
		rec   *Record
		tok   Token
		key   Fingerprint
		roots *Roots
		after time.Duration
		code  Code
		words string
	}{
		{"good", &rec, tok, mine, a.Roots(), 0, "", ""},
		{"good to the last second", &rec, tok, mine, a.Roots(), time.Hour - 1, "", ""},
		{"ended", &rec, tok, mine, a.Roots(), time.Hour, CodeTokenExpired, "expired at 2026-03-01 13:00:00 UTC"},
		{"not known", nil, tok, mine, a.Roots(), 0, CodeTokenUnknown, tok.ID() + " is unknown"},
		{"another secret", &rec, stranger, mine, a.Roots(), 0, CodeTokenUnknown, stranger.ID()},
		{"used", &used, tok, theirs, a.Roots(), 0, CodeTokenUsed, "used by node n-7 at 2026-03-01 12:00:00 UTC"},
		{"again, the same key", &used, tok, mine, a.Roots(), time.Hour - 1, "", ""},
		{"again, after its end", &used, tok, mine, a.Roots(), time.Hour, "", ""},
		{"another cluster", nil, foreign, mine, a.Roots(), 0, CodeOtherCluster, "another cluster"},
		{"during a rotation", &rec, tok, mine, rotated.Roots(), 0, "", ""},
		{"after a rotation", &rec, tok, mine, rotated.Roots().OnlyNewest(), 0, CodeOtherCluster, "predates the last CA rotation"},
	} {
		err := c.rec.Check(c.tok, c.key, c.roots, noon.Add(c.after))
		if CodeOf(err) != c.code || (err != nil) != (c.code != "") || err != nil && !strings.Contains(err.Error(), c.words) {
			t.Errorf("%s: %q %v", c.name, CodeOf(err), err)
		}
	}
}

func FuzzParseToken(f *testing.F) {
	tok, _ := token(f, authority(f, "c-1"), RoleServer)
	f.Add(tok.Word())
	f.Add(tok.Word()[:50])
	f.Add("gitopsd1-server-" + strings.Repeat("a", 52) + "-" + strings.Repeat("b", 26) + "-" + strings.Repeat("c", 7))
	f.Add("gitopsd99-x")
	f.Fuzz(func(t *testing.T, word string) {
		got, err := ParseToken(word)
		if err == nil && got.Word() != strings.ToLower(strings.TrimSpace(word)) {
			t.Errorf("%q was read as another token", word)
		}
		if err != nil && len(err.Error()) > 300 {
			t.Errorf("an error of %d characters", len(err.Error()))
		}
	})
}
