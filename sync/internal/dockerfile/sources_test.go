package dockerfile

import "testing"

func TestMayRead(t *testing.T) {
	for text, want := range map[string]bool{
		"COPY . /app": true, "copy ./ /app": true, "ADD --chown=1 conf /c": true, "COPY conf/.env /": true, "COPY c* x /": true,
		`COPY ["a b", "conf/", "/c"]`: true, "COPY $DIR /": true, "COPY --parents **/.env /": true, "ONBUILD COPY . /": true,
		"RUN --mount=target=/src make": true, "RUN --mount=type=bind,src=conf,target=/c make": true, "COPY a \\\n conf /": true,

		"RUN cat conf/.env": false, "COPY package.json src /app/": false, "COPY src conf": false, "COPY --from=build . /": false,
		"COPY *.go /": false, "RUN --mount=type=cache,target=/c make": false, "RUN --mount=src=go.mod,target=/c make": false,
		"COPY <<EOF /a\nCOPY . /\nEOF": false, "COPY": false, "COPY []": false,
	} {
		if d := Parse("FROM a:1\n" + text); d.MayRead("", "conf/.env") != want {
			t.Errorf("%q: want %t", text, want)
		}
	}
	for text, want := range map[string]bool{
		"FROM extra": true, "FROM a\nCOPY --from=extra . /": true, "# syntax=other/frontend\nFROM a": true, "FROM a\nCOPY . /": false,
	} {
		if d := Parse(text); d.MayRead("extra", ".env") != want {
			t.Errorf("%q, for another context: want %t", text, want)
		}
	}
}
