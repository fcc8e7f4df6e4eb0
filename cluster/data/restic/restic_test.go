package restic

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func TestTagsKeepAnyText(t *testing.T) {
	const odd = " a,b=c+%2F\n"
	want := api.Snapshot{
		Stack: "shop", Source: odd,
		Images: map[string]string{"db": "db:1@sha256:0"}, Volumes: map[string]string{odd: "/" + odd},
		DiskBytes: map[string]int64{odd: 1 << 40},
	}
	tags := strings.Split(strings.Join(encodeTags(&want), ",")+",100%,stack", ",")
	if got := (storedSnapshot{Tags: tags}).decode(""); !reflect.DeepEqual(got, want) {
		t.Errorf("%q decodes to %+v", tags, got)
	}
}

func TestErrorsNameTheCauseAndHideThePassword(t *testing.T) {
	const current = "test $1 = version && echo restic 0.18.1 && exit\n"
	for script, want := range map[string]string{
		"":                                      "not installed; install restic",
		"echo restic 0.14.0; test $1 = version": "0.14.0 is too old",
		current + "exit 12":                     "wrong password",
		current + "exit 10":                     "not found on this node",
		current + "exit 3":                      "could not be read",
		current + "exit 0":                      "no snapshot",
		current + "test $1 = unlock || exit 11": "locked by another process",
		current + "echo is $RESTIC_PASSWORD >&2; exit 1": "is ***",
	} {
		dir := t.TempDir()
		t.Setenv("PATH", dir)
		if script != "" {
			if err := os.WriteFile(filepath.Join(dir, "restic"), []byte("#!/bin/sh\n"+script), 0o700); err != nil {
				t.Fatal(err)
			}
		}
		repo := Repository{RepositorySpec: api.RepositorySpec{Password: "hidden"}}
		err := repo.Backup(t.Context(), new(api.Snapshot), Input{}, nil)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", script, err, want)
		}
	}
}

func TestRepositoryURLs(t *testing.T) {
	for url, valid := range map[string]bool{
		"/srv/backups": true, "s3:https://s3.test/b": true, "s3:s3.test/b": true,
		"sftp:me@nas:backups": true, "sftp://me@nas:22//srv": true,
		"": false, "backups": false, "rclone:x": false, "s3:https://s3.test": false, "sftp:-x@nas:b": false,
		"s3:https://me:hidden@s3.test/b": false, "sftp://me:hidden@nas/b": false,
	} {
		err := api.RepositorySpec{
			Repository: api.Repository{Name: "r", URL: url},
			Password:   "p", AccessKeyID: "a", SecretKey: "s", SSHKey: "k", KnownHosts: "h",
		}.Check()
		if (err == nil) != valid || (err != nil && strings.Contains(err.Error(), "hidden")) {
			t.Errorf("%q: %v", url, err)
		}
	}
}

// The holder of the lock still exists at the first unlock, as does a killed process that is not reaped yet.
func TestLockThatBecomesStaleIsRemoved(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	script := "#!/bin/sh\ncd " + dir + `
if test $1 = unlock; then test -e once && : >unlocked; : >once; exit; fi
test -e unlocked || exit 11`
	if err := os.WriteFile(filepath.Join(dir, "restic"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	repo := Repository{LockWait: time.Minute}
	if err := repo.run(t.Context(), nil, nil, "check"); err != nil {
		t.Error(err)
	}
}
