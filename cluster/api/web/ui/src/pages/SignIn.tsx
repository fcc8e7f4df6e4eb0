import { useLayoutEffect, useState } from "preact/hooks";
import { get, signIn, signInError } from "../api/client";
import { useLoader } from "../api/query";
import { Message } from "../components/text";
import { replaceRoute, route } from "../router";
import { useStore } from "../store";

const oidcErrors = new Map([
  ["provider", "Single sign-on failed. The log of gitopsd has the cause."],
  ["expired", "The sign-in expired or was started at another address. Try again."],
  ["groups", "None of your groups has access to this cluster. Ask an administrator."],
]);

/** Handles a link from `gitopsctl ui` or the OIDC callback, and returns to the requested page. */
async function completeSignIn(parameters: URLSearchParams) {
  const ticket = parameters.get("ticket");
  if (ticket) await signIn({ ticket });
  else signInError.set(oidcErrors.get(parameters.get("error") ?? "") ?? "");
  replaceRoute(sessionStorage.getItem("returnTo") || "#/");
  sessionStorage.removeItem("returnTo");
}

function SignInForm() {
  const [token, setToken] = useState("");
  const error = useStore(signInError);
  const methods = useLoader("methods", (signal) => get<{ oidc: boolean }>("/auth/methods", signal), "never");
  const submit = (event: Event) => {
    event.preventDefault();
    signIn({ token });
  };
  return (
    <form class="card column" onSubmit={submit}>
      <img src="/logo.svg" alt="" />
      <h1>Sign in to gitopsd</h1>
      {error && (
        <p class="banner bad" role="alert">
          <Message text={error} />
        </p>
      )}
      <label class="column tight">
        Access token
        <input
          type="password"
          required
          autoComplete="current-password"
          placeholder="gitopsa1-…"
          value={token}
          onInput={(e) => setToken(e.currentTarget.value)}
        />
      </label>
      <button type="submit" class="primary">
        Sign in
      </button>
      {methods.data?.oidc && (
        <a class="button" href="/auth/oidc" onClick={() => sessionStorage.setItem("returnTo", location.hash)}>
          Use single sign-on
        </a>
      )}
      <p class="muted">
        No token? Run <code>gitopsctl ui</code> for a sign-in link.
      </p>
    </form>
  );
}

export function SignInPage() {
  const { path, parameters } = useStore(route);
  const isCallback = path[0] === "sign-in";
  useLayoutEffect(() => {
    document.title = "Sign in · gitopsd";
    if (isCallback) completeSignIn(parameters);
  }, [parameters]);
  return <main class="sign-in canvas">{isCallback ? <p class="muted">Signing in…</p> : <SignInForm />}</main>;
}
