package supervisor

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestDynamicKeeperIsNotMountedIntoContainers(t *testing.T) {
	if testing.Short() || !isDynamic("/bin/sh") {
		t.Skip("compiles a program, and needs a dynamically linked /bin/sh to stand in for the keeper")
	}
	dir := t.TempDir()
	keeper, fallback := filepath.Join(dir, "gitops-keeper"), filepath.Join(dir, "gitops-init")
	if err := os.Symlink("/bin/sh", keeper); err != nil {
		t.Fatal(err)
	}
	if got, err := InitProgram(keeper); got != keeper || err == nil {
		t.Errorf("without gitops-init: %s, %v", got, err)
	}
	build := exec.Command("go", "build", "-buildvcs=false", "-o", fallback, "../../gitops-init")
	build.Env = append(os.Environ(), "CGO_ENABLED=1") // the default of `go install`
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if got, err := InitProgram(keeper); got != fallback || err != nil {
		t.Errorf("with gitops-init: %s, %v", got, err)
	}
	if out, err := exec.Command(fallback, "exec", "--", "echo", "hello").Output(); string(out) != "hello\n" {
		t.Errorf("gitops-init exec: %q, %v", out, err)
	}
}
