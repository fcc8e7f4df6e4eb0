package supervisor

import (
	"debug/elf"
	"fmt"
	"os"
	"path/filepath"
	"slices"
)

// InitProgram returns the program to mount into containers for `init: true` and `stdin_open: true`.
// That is the keeper if it is statically linked, and otherwise gitops-init in the same directory. If
// neither is usable, it returns the keeper together with an error that explains the limitation.
func InitProgram(keeper string) (string, error) {
	if !isDynamic(keeper) {
		return keeper, nil
	}
	fallback := filepath.Join(filepath.Dir(keeper), "gitops-init")
	if _, err := os.Stat(fallback); err == nil && !isDynamic(fallback) {
		return fallback, nil
	}
	return keeper, fmt.Errorf("%s is dynamically linked, so init and stdin_open fail in images without glibc", keeper)
}

// InitFix is the remedy for an error of InitProgram.
const InitFix = "install gitops-init in the same directory, or rebuild with CGO_ENABLED=0 and -buildmode=exe"

// isDynamic reports whether a file is an ELF program that needs a dynamic loader.
func isDynamic(path string) bool {
	f, err := elf.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	return slices.ContainsFunc(f.Progs, func(p *elf.Prog) bool { return p.Type == elf.PT_INTERP })
}
