// The login page, and the connection to Rollcall once a user is signed in.

import { StrictMode, useState } from "react";
import { createRoot } from "react-dom/client";
import { api } from "./api.js";
import { early, forgetEarly } from "./early.js";
import { Realtime } from "./realtime.jsx";
import { Form } from "./widgets.jsx";
import { Workspace } from "./Workspace.jsx";

/** @import { Session } from "./api.js" */

/** @param {{ initial: Session }} props */
function App({ initial }) {
  const [{ user, servers }, setSession] = useState(initial);
  async function logOut() {
    forgetEarly();
    setSession(await api("DELETE", "/session"));
    // The next user may not belong to the open room.
    history.replaceState(null, "", location.pathname);
  }
  if (!user) return <Login onLogin={setSession} />;
  return (
    <Realtime servers={servers}>
      <Workspace user={user} onLogout={logOut} />
    </Realtime>
  );
}

/** @param {{ onLogin: (session: Session) => void }} props */
function Login({ onLogin }) {
  return (
    <main className="welcome">
      <Form className="login" onSubmit={(fields) => api("POST", "/session", fields).then(onLogin)}>
        <h1>Team</h1>
        <p className="muted">
          Channels and conversations for your team. Signing in with a new name creates an account.
        </p>
        <label>
          Name <input name="name" required autoFocus autoComplete="username" autoCapitalize="none" />
        </label>
        <label>
          Password <input name="password" type="password" required minLength={8} />
        </label>
        <button className="primary">Sign in</button>
      </Form>
    </main>
  );
}

const root = createRoot(/** @type {HTMLElement} */ (document.getElementById("root")));
root.render(
  <StrictMode>
    <App initial={early.session ?? (await api("GET", "/session"))} />
  </StrictMode>,
);
