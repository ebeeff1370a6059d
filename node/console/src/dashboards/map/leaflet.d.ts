// The modules of Leaflet's source have the types of its bundle.
declare module 'leaflet/src/*' {
  export * from 'leaflet';
  export const scale: typeof import('leaflet').control.scale;
}
