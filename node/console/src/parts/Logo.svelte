<script lang="ts"></script>

<svg width="22" height="22" viewBox="0 0 22 22" fill="var(--accent)" aria-hidden="true"
  ><path d="M1 2h4v4H1zM7 5.5h4v4H7zM13 9h4v4h-4zM7 12.5h4v4H7zM1 16h4v4H1z" /><path
    d="M1 9h4v4H1z"
    opacity=".35"
  /></svg
>
