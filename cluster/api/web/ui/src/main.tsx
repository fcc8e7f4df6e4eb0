import { render } from "preact";
import { session } from "./api/client";
import { Shell } from "./components/Shell";
import { SignInPage } from "./pages/SignIn";
import { route } from "./router";
import { useStore } from "./store";

function App() {
  const current = useStore(session);
  const { path } = useStore(route);
  return current && path[0] !== "sign-in" ? <Shell key={current} /> : <SignInPage />;
}

document.documentElement.dataset.theme = localStorage.getItem("theme") ?? "system";
render(<App />, document.getElementById("app") ?? document.body);
