package main

import (
	"context"
	"errors"
	"fmt"
	"html"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
)

func (c *cli) uiCmd() *cobra.Command {
	var printOnly bool
	cmd := &cobra.Command{
		Use: "ui", Short: "Open the web UI, already signed in",
		Long: `Print a link that signs a browser in to the web UI with your rights, and open it if a browser is
available. The link works once, within two minutes. The node must run with --ui, or the cluster must
have a host for the UI (ingress set --ui-host).

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl ui\n  gitopsctl ui --no-browser",
		Args:    cobra.NoArgs,
		RunE: c.reading(func(ctx context.Context, _ []string) error {
			link, err := api.CreateUILink.Call(ctx, c.daemon(), struct{}{})
			if err != nil {
				return err
			}
			if c.structured() {
				return c.printData(link)
			}
			fmt.Fprintln(c.out, report.CleanLine(string(link.URL)))
			if !printOnly {
				if err := openInBrowser(browserProgram(c.getenv), string(link.URL)); err != nil {
					c.note("%v; open the link yourself within two minutes", err)
				}
			}
			return nil
		}),
	}
	cmd.Flags().BoolVar(&printOnly, "no-browser", false, "only print the link")
	return cmd
}

// browserProgram returns the program that opens an HTML file, or "" without a desktop.
func browserProgram(getenv func(string) string) string {
	switch {
	case getenv("BROWSER") != "":
		return getenv("BROWSER")
	case runtime.GOOS == "darwin":
		return "open"
	case runtime.GOOS == "windows":
		return "explorer"
	case getenv("DISPLAY") != "" || getenv("WAYLAND_DISPLAY") != "":
		return "xdg-open"
	}
	return ""
}

// openInBrowser passes the link in a private file, because other users can read a command line.
func openInBrowser(program, link string) error {
	if program == "" {
		return errors.New("no browser found")
	}
	if !strings.HasPrefix(link, "https://") && !strings.HasPrefix(link, "http://") {
		return errors.New("the link is not an HTTP URL")
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return err
	}
	file := filepath.Join(cache, "gitopsctl", "sign-in.html")
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	page := `<!doctype html><meta http-equiv="refresh" content="0;url=` + html.EscapeString(link) + `">`
	if err := os.WriteFile(file, []byte(page), 0o600); err != nil {
		return err
	}
	browser := exec.Command(program, file)
	if err := browser.Start(); err != nil {
		return fmt.Errorf("start the browser: %w", err)
	}
	return browser.Process.Release()
}
