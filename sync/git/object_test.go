package git

import (
	"errors"
	"runtime"
	"slices"
	"strings"
	"testing"
)

// The signed payload is the object's own bytes, also where encoding its fields again would change them.
func TestCommitPayloadIsExact(t *testing.T) {
	t.Parallel()
	const signature = "-----BEGIN SSH SIGNATURE-----\n\nabc\n-----END SSH SIGNATURE-----"
	before := "tree " + strings.Repeat("a", 40) + "\nauthor  Ann  <a@b>  1 -0000\ncommitter B\xff <b@c> soon\nchange-id x\n"
	after := "encoding UTF-8\nmergetag a\n b\nmergetag c\n \n d\n\n\r\nsubject\ngpgsig in the message"
	c, err := parseCommit([]byte(before + sigHeader(signature) + "gpgsig-sha256 x\n y\n" + after))
	if err != nil {
		t.Fatal(err)
	}
	if string(c.payload) != before+after || !slices.Equal(c.signatures, []string{signature + "\n"}) {
		t.Errorf("payload %q, signatures %q", c.payload, c.signatures)
	}
	if !c.when.IsZero() {
		t.Errorf("an invalid date was read as %v", c.when)
	}
}

func TestAmbiguousHeadersAreRefused(t *testing.T) {
	t.Parallel()
	id := strings.Repeat("a", 40)
	expand := strings.NewReplacer("T", "tree "+id+"\n", "P", "parent "+id+"\n", "A", "author a <a@b> 1 +0000\n",
		"C", "committer a <a@b> 1 +0000\n", "O", "object "+id+"\n", "K", "type commit\n", "N", "tag v1\n", "0", "x \x00\n")
	parse := func(headers string) error {
		raw := []byte(expand.Replace(headers) + "\nmessage\n")
		if strings.Contains(headers, "O") {
			_, err := parseTag(raw)
			return err
		}
		_, err := parseCommit(raw)
		return err
	}
	if err := errors.Join(parse("TAC"), parse("TPPAC"), parse("OKN")); err != nil {
		t.Error(err)
	}
	for headers := range strings.FieldsSeq("T TA TC AC TCA TTAC TAPC TACT TACP TACA TACC TAC0 OK KON OKNO OKNK OKNN") {
		if parse(headers) == nil {
			t.Errorf("the headers %s were accepted", headers)
		}
	}
}

// The commit ID depends only on the file, so a repository that is created again has the same history.
func TestCreateRepository(t *testing.T) {
	t.Parallel()
	b := newRepo(t)
	identity := "gitopsd <gitopsd@localhost> 0 +0000"
	want := gitID("commit",
		"tree "+b.tree(map[string]string{"f": "x"})+"\nauthor "+identity+"\ncommitter "+identity+"\n\nAdd f\n")
	b.Dir = t.TempDir() + "/new.git"
	if err := CreateRepository(b.Dir, "f", []byte("x")); err != nil {
		t.Fatal(err)
	}
	b.run("", "fsck", "--strict")
	if got := b.run("", "rev-parse", "HEAD"); got != want {
		t.Errorf("HEAD is %s, want %s", got, want)
	}
}

// go-git copies a header once for each of its lines, and no deadline can interrupt that.
func TestLongHeadersAreDecodedInLinearSpace(t *testing.T) {
	start := "tree " + strings.Repeat("a", 40) + "\nauthor a <a@b> 1 +0000\ncommitter a <a@b> 1 +0000\n"
	for _, key := range []string{"gpgsig", "mergetag", "other"} {
		raw := []byte(start + key + strings.Repeat(" x\n", 20_000) + "\nsubject\n")
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := parseCommit(raw)
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; err != nil || allocated > 20<<20 {
			t.Errorf("%s: allocated %d bytes: %v", key, allocated, err)
		}
	}
}
